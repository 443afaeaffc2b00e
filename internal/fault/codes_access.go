package fault

// Topics and filters. The reason of the first two is one of the others.
var (
	TopicMalformed       = declare(noKind, "topic_malformed", "topic %w", "reason")
	FilterMalformed      = declare(noKind, "filter_malformed", "filter %w", "reason")
	TopicEmpty           = declare(noKind, "topic_empty", "is empty")
	TopicTooLong         = declare(noKind, "topic_too_long", "is longer than %s bytes", "limit")
	TopicTooDeep         = declare(noKind, "topic_too_deep", "has more than %s levels", "limit")
	TopicHasNUL          = declare(noKind, "topic_has_nul", "contains a NUL character")
	TopicHasWildcard     = declare(noKind, "topic_has_wildcard", "contains a wildcard, which is allowed only in filters")
	FilterHashMisplaced  = declare(noKind, "filter_hash_misplaced", "may contain # only as its last character and as a whole level")
	FilterPlusMisplaced  = declare(noKind, "filter_plus_misplaced", "may contain + only as a whole level")
	FilterShareMalformed = declare(noKind, "filter_share_malformed",
		"must have the form $share/NAME/FILTER, where NAME is not empty and contains no + or #")
	FilterShareNested = declare(noKind, "filter_share_nested", "contains a nested shared subscription")
	GroupNameInvalid  = declare(noKind, "group_name_invalid", "name of a group cannot be empty or contain /, + or #")
)

// Explanations of access.
var (
	WhoUser            = declare(noKind, "who_user", "user %q", "user")
	WhoExternalUser    = declare(noKind, "who_external_user", "user %q (from %s)", "user", "source")
	WhoAnonymous       = declare(noKind, "who_anonymous", "an anonymous client with client ID %q", "client")
	WhoClient          = declare(noKind, "who_client", "%w as client %q", "who", "client")
	RuleOfSubject      = declare(noKind, "rule_of_subject", "rule %s of %s, %q", "number", "subject", "rule")
	RuleOfExternalRole = declare(noKind, "rule_of_external_role", "rule %s of %s (a role from %s), %q", "number", "subject", "source", "rule")
	RuleExpanded       = declare(noKind, "rule_expanded", "%w (expanded to %q)", "rule", "filter")
	AccessAllowed      = declare(noKind, "access_allowed", "%w may %s %q by %w", "who", "operation", "topic", "rule")
	AccessDenied       = declare(noKind, "access_denied", "%w may not %s %q by %w", "who", "operation", "topic", "rule")
	AccessNoMatch      = declare(noKind, "access_no_match",
		"%w may not %s %q: no rule for %s matches, and access is denied by default", "who", "operation", "topic", "subjects")
	AccessNoRules = declare(noKind, "access_no_rules",
		"%w may not %s %q: there are no rules for the user, its roles or *, and access is denied by default", "who", "operation", "topic")
	AccessJoinOpen      = declare(noKind, "access_join_open", "%w may join %q, because no join rule denies it", "who", "group")
	AccessUserUnknown   = declare(noKind, "access_user_unknown", "the user does not exist, so it has no roles")
	AccessAnswerMissing = declare(noKind, "access_answer_missing",
		"this omits the rules that the HTTP backend gives each connection, which come before those of *: mqcluster source test shows them")
	AccessUserDisabled = declare(noKind, "access_user_disabled", "user %q is disabled and has no permissions", "user")
	AccessOwnState     = declare(noKind, "access_own_state",
		"client %q may publish its connection state to this topic without a rule, as bridges do", "client")
	AccessReserved = declare(noKind, "access_reserved",
		"%q has a prefix that is reserved for the server: no rule can allow a client to publish to it", "topic")
	AccessSharedBroadcast = declare(noKind, "access_shared_broadcast", "no rule can allow a tenant's client a shared subscription to $park")
	AccessUncheckable     = declare(noKind, "access_uncheckable", "cannot check %q: the %w", "topic", "reason")
	AccessReplayInvalid   = declare(noKind, "access_replay_invalid", "no client can %s %q: %s", "operation", "topic", "reason")
	AccessReplayDenied    = declare(noKind, "access_replay_denied", "a replay also needs permission for the original topics, and %w", "reason")
	AccessReplayAllowed   = declare(noKind, "access_replay_allowed", "for the original topics, %w", "reason")
	AccessSparkplugDenied = declare(noKind, "access_sparkplug_denied",
		"a Sparkplug certificate also needs permission for the original topic, and %w", "reason")
	RuleSkipped          = declare(noKind, "rule_skipped", "%w, is skipped: %w", "rule", "reason")
	RuleBlocksPart       = declare(noKind, "rule_blocks_part", "%w, blocks delivery of the messages it matches", "rule")
	ReceivesOnly         = declare(noKind, "receives_only", "it receives only %q, by %w", "filter", "rule")
	ReceivesAlso         = declare(noKind, "receives_also", "and %q, by %w", "filter", "rule")
	OnlyRequestAllowed   = declare(noKind, "only_request_allowed", "the subscription is accepted, but gets no messages: %w", "reason")
	RuleOverrides        = declare(noKind, "rule_overrides", "it takes precedence over %w, which would give the opposite result", "rule")
	RulesOmitted         = declare(noKind, "rules_omitted", "and %s others", "count")
	PlaceholderDollar    = declare(noKind, "placeholder_dollar", "a name that begins with $ cannot be substituted at the start of a filter")
	PlaceholderEmpty     = declare(noKind, "placeholder_empty", "the %s for %s is empty", "what", "placeholder")
	PlaceholderWildcard  = declare(noKind, "placeholder_wildcard", "a %s that contains + or # cannot be substituted for %s", "what", "placeholder")
	PlaceholderSeparator = declare(noKind, "placeholder_separator", "a %s that contains /, + or # cannot be substituted for %s", "what", "placeholder")
)

// Warnings about ACL rules. The first has one of those that follow as its reason.
var (
	RuleWarning = declare(noKind, "rule_warning", "rule %s, %.80q, %w", "number", "rule", "reason")
	RuleCovered = declare(noKind, "rule_covered",
		"never matches, because rule %s, %.80q, comes first and covers it: change the order or remove it", "number", "rule")
	RuleHasEq              = declare(noKind, "rule_has_eq", "matches eq as part of the topic: remove it; a rule applies to every topic that its filter covers")
	RuleHasQuotes          = declare(noKind, "rule_has_quotes", "matches the quotes as part of the topic: remove them")
	RulePlaceholderUnknown = declare(noKind, "rule_placeholder_unknown", "matches %.40q as plain text: %w", "text", "reason")
	RuleGroupHasStar       = declare(noKind, "rule_group_has_star", "matches * as plain text: name one group, or use # for all groups")
	RuleHasStar            = declare(noKind, "rule_has_star", "matches * as plain text: use + for one level and # for all remaining levels")
	RuleDeniesAll          = declare(noKind, "rule_denies_all", "denies every subscription that no earlier rule allows, not only one to # itself")
	RuleReserved           = declare(noKind, "rule_reserved", "never matches: its prefix is reserved, and no client can publish there")
	RuleHalfReserved       = declare(noKind, "rule_half_reserved", "allows subscribing only: its prefix is reserved, and no client can publish there")
	RuleMissesReplay       = declare(noKind, "rule_misses_replay",
		"never matches: replayed topics have the form $history/FROM/OFFSET/TOPIC, so write $history/+/+/ before the original filter")
	RuleHasQueue = declare(noKind, "rule_has_queue",
		"does not apply to shared subscriptions: write the rule for FILTER, which covers $share/GROUP/FILTER, and $queue/FILTER with the "+
			"setting compatibility.emqx; to forbid only the latter, write deny join $queue")
	RuleAnonymousUser     = declare(noKind, "rule_anonymous_user", "never matches: an anonymous client has no user name")
	UseCommonName         = declare(noKind, "use_common_name", "use %%{cert.cn} for the common name of the certificate")
	UseClientOrCommonName = declare(noKind, "use_client_or_common_name",
		"use %%c for the client ID, or %%{cert.cn} for the common name of the certificate")
	UseCertificateField = declare(noKind, "use_certificate_field",
		"use %%{cert.cn}, %%{cert.o}, %%{cert.ou} or %%{cert.san.dns} for a name in the certificate")
	NoAddressPlaceholder = declare(noKind, "no_address_placeholder",
		"there is no placeholder for the client's address; use %%u for the user name or %%c for the client ID")
	UseUserOrClient     = declare(noKind, "use_user_or_client", "use %%u for the user name and %%c for the client ID")
	RuleWarningsOmitted = declare(noKind, "rule_warnings_omitted", "more rules have warnings")
	JoinNotRestricted   = declare(noKind, "join_not_restricted",
		"allow join restricts no one by itself: to close the group to others, add deny join GROUP to the rules of *")
)

// Warnings about users, bans and certificates.
var (
	UserUnknown      = declare(noKind, "user_unknown", "there is no user %.80q", "user")
	RoleUnused       = declare(noKind, "role_unused", "no user has the role %.80q", "role")
	NameSimilar      = declare(noKind, "name_similar", "%w: did you mean %.80q?", "reason", "name")
	NameHasStar      = declare(noKind, "name_has_star", "%w: * is not a wildcard in a name; use a role, or the subject * for all clients", "reason")
	NameUnknown      = declare(noKind, "name_unknown", "%w yet: check the spelling", "reason")
	UserStillExpired = declare(noKind, "user_still_expired",
		"the user still cannot log in, because it has expired: change that with mqcluster user expire")
	UserStillBanned = declare(noKind, "user_still_banned", "the user still cannot log in, because it is banned: see mqcluster ban list")
	UserSimilar     = declare(noKind, "user_similar",
		"%.80q is a new user, and the existing user %.80q is unchanged: remove the new one if its name is a typo", "name", "other")
	NamePadded = declare(noKind, "name_padded",
		"%s %.80q begins or ends with white space, which is part of the name: remove it unless it is intended", "what", "name")
	RoleSimilar       = declare(noKind, "role_similar", "role %.80q has no rules: did you mean %.80q?", "role", "name")
	ClientUnknown     = declare(noKind, "client_unknown", "the cluster knows no client with the ID %.80q: check the spelling", "client")
	UserStillDisabled = declare(noKind, "user_still_disabled",
		"the user still cannot log in, because it is disabled or has expired: see mqcluster user show")
	NetworkStillBanned = declare(noKind, "network_still_banned", "%s is still banned as part of %s: lift that ban to admit it", "network", "wider")
	PasswordWeak       = declare(noKind, "password_weak",
		"the password is weak for an administrator: use at least 12 varied characters, not counting the user name")
	RulesManaged       = declare(noKind, "rules_managed", "a file manages these rules: change it too, or applying it again undoes this change")
	PasswordFieldEmpty = declare(noKind, "password_field_empty", "the field password is empty, so no password was set")
	PasswordNotText    = declare(noKind, "password_not_text",
		"the password that was set is not UTF-8 text; in the API, the field password is base64, and password_text takes plain text")
	RulesOutsideTenant = declare(noKind, "rules_outside_tenant",
		"the user name %.80q belongs to tenant %s, so these rules do not apply to it: remove them, and set them with --tenant %[2]s", "user", "tenant")
	UserOutsideTenant = declare(noKind, "user_outside_tenant",
		"names that begin with %q are for tenant %s, but this user is not in it: if it should be, remove it and add it with --tenant %[2]s", "prefix", "tenant")
	RemovedUserCertificateWorks = declare(noKind, "removed_user_certificate_works", "a listener has allow_unknown_users, so a certificate with this name that is not "+
		"revoked still logs in, without the user's roles and limits: to block it, add the user again and disable it")
	RemovedUserJWTWorks = declare(noKind, "removed_user_jwt_works",
		"a JWT needs no user, so one with this name stays valid, without the user's roles and limits: to block it, use mqcluster ban add user")
	SerialUnknown = declare(noKind, "serial_unknown", "the cluster has no record of a certificate with this serial number, which is expected %s. If the number is "+
		"mistyped, the certificate still works: compare it with mqcluster cert show --file%s", "what", "remedy")
	CertificatesOfOtherCA = declare(noKind, "certificates_of_other_ca",
		"this covers the certificates from the cluster's CA, of which %s are listed for %q. "+
			"A listener trusts another CA (client_ca_file), whose certificates are not affected: %s", "count", "user", "remedy")
	IssuedNotAccepted = declare(noKind, "issued_not_accepted", "certificates that the cluster issues cannot connect to %s, "+
		"where only the CAs in client_ca_file are trusted: set tls.trust_cluster_ca on the listener, or have your own CA issue them", "listeners")
	ServerCAUnknown = declare(noKind, "server_ca_unknown", "ca.pem cannot verify %s, because the CA of the server certificate is unknown: "+
		"append that CA's certificates, up to the root, to the listener's cert_file", "listeners")
	PasswordAlsoNeeded = declare(noKind, "password_also_needed", "a user without a password cannot log in, because no listener "+
		"takes the user name from its certificate: give it a password, or set identity: cn on the listener")
	SubjectNeverHadRules = declare(noKind, "subject_never_had_rules",
		"%.80q has no rules, and had none in version %s: check the spelling", "subject", "version")
	RulesMissing   = declare(Invalid, "rules_missing", "no rules were given: specify at least one")
	LoginsNotEnded = declare(noKind, "logins_not_ended",
		"node %s did not answer, so any session that it created without a quorum is still valid there: repeat this when it responds", "node")
)
