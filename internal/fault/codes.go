package fault

// Codes and the names of their arguments are public, and audit records store them: add, but never rename. The
// sentences can change freely. Every argument is a string. Those named what, reason, remedy, who and rule can be English.

// Errors of any request.
var (
	NoQuorum = declare(Unavailable, "no_quorum",
		"the cluster has no quorum, or this node has no lease: nothing was changed; try again")
	NoLeader = declare(Unavailable, "no_leader",
		"the cluster currently has no leader: check with mqcluster status that a quorum of voters is running, then try again")
	OutcomeUnknown = declare(Unavailable, "outcome_unknown",
		"the outcome is unknown: the node lost contact with the cluster while the request was in progress")
	ChangeUnconfirmed = declare(Unavailable, "change_unconfirmed",
		"the change was committed, but it is not known whether every node has applied it: %s", "reason")
	AdminUnconfirmed = declare(Unavailable, "admin_unconfirmed", "this node cannot confirm that %s is still an admin (%s), "+
		"so nothing was changed: use another node, or run the command on this node without --api", "name", "reason")
	Timeout  = declare(Unavailable, "timeout", "the request timed out on the node: check mqcluster status and try again")
	NodeDown = declare(Unavailable, "node_down",
		"node %s is down or has no lease: check it with mqcluster status, and try again", "node")
	RoleRequired = declare(Denied, "role_required", "%s has the role %s, but %s requires %s: "+
		"use an account or an API token with that role", "name", "role", "what", "required")
	UpgradeRequired = declare(Conflict, "upgrade_required", "%s requires feature level %s, but node %s is at level %s: "+
		"upgrade every node first", "what", "required", "node", "level")
	EditConflict = declare(Conflict, "edit_conflict",
		"%s %.80q was changed by somebody else in the meantime: load it again, and repeat the edit", "kind", "name")
	ObjectExists = declare(Conflict, "object_exists",
		"%s %s already exists: edit it, or choose another name", "kind", "name")
	ForceRequired   = declare(Conflict, "force_required", "%w: set force to confirm", "reason")
	RunbookNotFound = declare(NotFound, "runbook_not_found", "the runbook has no section %.80q: use the kind of an alarm, such as node_down", "name")
	ApplyOvertaken  = declare(Conflict, "apply_overtaken", "another apply was committed after this one was planned")
)

// Users and bans.
var (
	UserExists   = declare(Conflict, "user_exists", "user %q exists already", "name")
	UserNotFound = declare(NotFound, "user_not_found", "there is no user %q: add it with mqcluster user add %[1]s; "+
		"a user from an authentication backend is listed only after its first login, or never with per_connection, "+
		"but can be blocked with mqcluster ban add user", "name")
	DescriptionInvalid = declare(Invalid, "description_invalid", "a description must be one line of at most %s characters", "limit")
	UserChanged        = declare(Conflict, "user_changed", "user %q was changed meanwhile", "name")
	NameEmpty          = declare(Invalid, "name_empty", "the %s name is empty: give it 1 to %s bytes", "kind", "limit")
	NameTooLong        = declare(Invalid, "name_too_long",
		"the %s name %.20q... has %s bytes: give it at most %s", "kind", "name", "length", "limit")
	NameNotUTF8 = declare(Invalid, "name_not_utf8", "the %s name %q is not UTF-8", "kind", "name")
	NameControl = declare(Invalid, "name_control",
		"the %s name %q has a control character at byte %s: leave it out", "kind", "name", "offset")
	BanNotFound = declare(NotFound, "ban_not_found", "there is no ban on %s %s: see mqcluster ban list", "kind", "value")
	BanLimit    = declare(Conflict, "ban_limit",
		"there are %s bans already: remove some with mqcluster ban remove", "count")
	BanReasonLong  = declare(Invalid, "ban_reason_long", "the reason has %s bytes: give it at most %s", "length", "limit")
	BanKindInvalid = declare(Invalid, "ban_kind_invalid",
		"%.20q cannot be banned: write address, user or client", "kind")
	AddressInvalid = declare(Invalid, "address_invalid",
		"address %.60q is neither an address nor a network: write for example 192.0.2.7 or 2001:db8::/64", "address")
	NetworkInvalid = declare(Invalid, "network_invalid",
		"address %.60q is not written as a network: write %s", "address", "network")
	ClientIDInvalid = declare(Invalid, "client_id_invalid",
		"%.40q is not a valid client ID: use 1 to %s bytes of UTF-8", "client", "limit")
	BanExists = declare(Conflict, "ban_exists",
		"%s %q is already banned, %s: lift that ban, or use mqcluster ban add --replace", "kind", "value", "reason")
)

// People's passwords.
var (
	PasswordTooShort = declare(Invalid, "password_too_short",
		"the password is too short for a user with an api-* role: use at least %s characters", "limit")
	PasswordChangeRequired = declare(Denied, "password_change_required", "the password is older or shorter than this "+
		"cluster allows: change it on the login page, or with POST /v1/session/password")
	PasswordUnchanged = declare(Invalid, "password_unchanged", "the new password is the same as the current one: choose another")
	PasswordExternal  = declare(Invalid, "password_external", "the cluster does not store this password: change it in the directory")
)

// Requests and delayed messages.
var (
	ReplyTopicInvalid = declare(Invalid, "reply_topic_invalid",
		"the reply topic is missing or equals the topic of the request: give the topic on which the device replies")
	MatchFieldMissing = declare(Invalid, "match_field_missing",
		"the payload has no JSON field %.80q with a string or a number: add it, or match the reply in another way", "field")
	DelayInvalid = declare(Invalid, "delay_invalid",
		"topic %.80q is not valid: write $delayed/SECONDS/TOPIC, with 1 to %s seconds", "topic", "limit")
	DelayUnsupported = declare(Invalid, "delay_unsupported",
		"topic %.80q cannot be used here: publish a delayed message with MQTT or POST /v1/publish", "topic")
	DelayedLimit = declare(Conflict, "delayed_limit",
		"the delayed messages have reached the limit %s: raise that setting, or cancel some", "setting")
	DelayedNotFound = declare(NotFound, "delayed_not_found",
		"no delayed message waits at position %s: it may have been published already; see mqcluster delayed list", "position")
)

// ACLs.
var (
	ACLExists   = declare(Conflict, "acl_exists", "%s already has rules: edit the existing rules", "subject")
	ACLNotFound = declare(NotFound, "acl_not_found",
		"%s has no rules: set some with mqcluster acl set %[1]s RULE...", "subject")
	ACLChanged = declare(Conflict, "acl_changed",
		"the ACLs were changed meanwhile, version %s is the newest: look at it and try again", "version")
	SubjectInvalid = declare(Invalid, "subject_invalid",
		"invalid subject %.40q: use user:NAME, role:NAME, * for everyone, or anonymous for clients without a user", "subject")
	RuleNoEffect = declare(Invalid, "rule_no_effect",
		"rule %.60q begins with %.40q: expected allow or deny", "rule", "word")
	RuleNoAction = declare(Invalid, "rule_no_action",
		"rule %.60q has no action: add publish, subscribe or both after %s, and put each rule in quotes", "rule", "word")
	RuleNoFilter = declare(Invalid, "rule_no_filter",
		"rule %.60q has no filter: add one after %s, such as sensors/%%c/#", "rule", "word")
	ActionInvalid = declare(Invalid, "action_invalid", "unknown action %.40q: use publish, subscribe or both, "+
		"or use request (SUBSCRIBE only) or receive (delivery only), or join for a group", "action")
	FilterInvalid = declare(Invalid, "filter_invalid", "filter %.40q is not valid: the %w", "filter", "reason")
)

// Members, tokens, alarms and declarative files.
var (
	MemberNotFound   = declare(NotFound, "member_not_found", "there is no member %s: see mqcluster status", "node")
	TokenNotFound    = declare(NotFound, "token_not_found", "there is no token %q", "id")
	JoinTokenUnknown = declare(Conflict, "join_token_unknown",
		"the join token is not known: make a new one with mqcluster token create")
	JoinTokenExpired = declare(Conflict, "join_token_expired",
		"the join token has expired: make a new one with mqcluster token create")
	JoinTokenUsed = declare(Conflict, "join_token_used",
		"the join token has been used by another node: make a new one with mqcluster token create")
	APITokenExists   = declare(Conflict, "api_token_exists", "there is an API token %q already", "id")
	APITokenNotFound = declare(NotFound, "api_token_not_found", "there is no API token %q", "id")
	APITokenLimit    = declare(Conflict, "api_token_limit",
		"there are %s API tokens: remove some with mqcluster api-token rm", "limit")
	AlarmNotActive = declare(Conflict, "alarm_not_active", "alarm %s is not active: see mqcluster alarm list", "id")
	ApplyConflict  = declare(Conflict, "apply_conflict",
		"%s %q was added, removed or adopted while the file was being applied: apply the file again", "kind", "name")
)

// Sessions and devices.
var (
	SessionExists   = declare(Conflict, "session_exists", "there is a session of client %q already", "client")
	SessionNotFound = declare(NotFound, "session_not_found",
		"client %q has no session: list the sessions with mqcluster session list", "client")
	SessionStale    = declare(Conflict, "session_stale", "the session has a newer connection")
	SessionHeld     = declare(Conflict, "session_held", "another connection has claimed the session meanwhile")
	SessionForeign  = declare(Conflict, "session_foreign", "the client id belongs to a session of another user")
	SessionReplaced = declare(Conflict, "session_replaced",
		"the session of client %q is not the one that was begun: end it with mqcluster session end and import again", "client")
	ConnectorSession = declare(Conflict, "connector_session", "the session is that of a connector: "+
		"empty it with mqcluster session purge, or end it with mqcluster connector rm %s", "name")
	DeviceOnline = declare(Conflict, "device_online",
		"device %q is online: disconnect it first with mqcluster session kick", "client")
	DeviceNotFound = declare(NotFound, "device_not_found", "there is no record of device %q: "+
		"search with mqcluster device list, or look for failed logins with mqcluster problems", "client")
)

// Connectors and histories.
var (
	ConnectorNotFound = declare(NotFound, "connector_not_found",
		"there is no connector %.80q: see mqcluster connector list", "name")
	ConnectorChanged = declare(Conflict, "connector_changed", "connector %q was changed meanwhile", "name")
	ConnectorLimit   = declare(Conflict, "connector_limit",
		"there are %s connectors: remove one with mqcluster connector rm", "limit")
	ConnectorIDTaken = declare(Conflict, "connector_id_taken",
		"a client has the id %q or %q: choose another name", "client", "refused_client")
	ConnectorUncounted = declare(Conflict, "connector_uncounted",
		"connector %q is not counted yet: update every node first", "name")
	ShareNotFound = declare(NotFound, "share_not_found",
		"share group %.80q has no members and no strategy: see mqcluster share list", "name")
	HistoryNameInvalid = declare(Invalid, "history_name_invalid", "%.80q is not a valid history name: "+
		"use up to 63 lower-case letters, digits, hyphens and underscores, starting with a letter or digit", "name")
	HistoryNotFound = declare(NotFound, "history_not_found",
		"there is no history %.80q: see mqcluster history list", "name")
	HistoryChanged = declare(Conflict, "history_changed",
		"history %q was changed at the same time by another request: try again", "name")
	HistoryRemoved = declare(Conflict, "history_removed", "the history has been removed")
	HistoryLimit   = declare(Conflict, "history_limit",
		"a cluster can have at most %s histories: add the filters to an existing history, or remove one", "limit")
	HistoryOverlap = declare(Conflict, "history_overlap", "the filter %q of history %q overlaps the filter %q of "+
		"history %q: a topic can be recorded in only one history", "filter", "name", "other_filter", "other_name")
	HistoryNeedsTrim = declare(Conflict, "history_needs_trim",
		"history %q still holds messages of %s removed filters: trim it before removing more", "name", "limit")
	SegmentGone = declare(Conflict, "segment_gone", "the history segment has been sealed or removed")
)

// Device enrolment and certificates.
var (
	EnrolCodeUnknown = declare(Conflict, "enrol_code_unknown",
		"the code is not known: make one with mqcluster enrolment create")
	EnrolCodeExpired = declare(Conflict, "enrol_code_expired",
		"the code has expired: make a new one with mqcluster enrolment create")
	EnrolCodeUsed = declare(Conflict, "enrol_code_used",
		"the code is used up: make a new one with mqcluster enrolment create")
	EnrolCodeOld = declare(Conflict, "enrol_code_old", "there is a user %q already, "+
		"which enrolled after this code was made: make a new code with mqcluster enrolment create", "name")
	EnrolWrongPrefix = declare(Conflict, "enrol_wrong_prefix",
		"the code is for names that begin with %q: change the CN of the request", "prefix")
	EnrolNameTaken = declare(Conflict, "enrol_name_taken",
		"there is a user %q already: renew with its certificate, or remove it first", "name")
	EnrolNameIssued = declare(Conflict, "enrol_name_issued",
		"an operator has issued a certificate for %q: choose another name, or run mqcluster cert revoke --user first", "name")
	EnrolPrivileged = declare(Conflict, "enrol_privileged", "%q has a password, roles or rules that this code does not "+
		"grant, so it needs a code of its own: run mqcluster enrolment create with the whole name as --prefix", "name")
	EnrolMigrating = declare(Conflict, "enrol_migrating", "%q has rules and may be a device that is still at the old "+
		"broker, so it needs a code of its own: run mqcluster enrolment create with the whole name as --prefix", "name")
	EnrolRevoked = declare(Conflict, "enrol_revoked",
		"device %q was removed, disabled or revoked since it enrolled with this key", "name")
	EnrolKeyOld = declare(Conflict, "enrol_key_old",
		"device %q has a newer certificate for another key: renew with that", "name")
	UserExpired    = declare(Conflict, "user_expired", "user %q has expired", "name")
	UserInactive   = declare(Conflict, "user_inactive", "user %q is disabled or has expired", "name")
	CertUnrecorded = declare(Conflict, "cert_unrecorded",
		"the cluster has no record of certificate %s of %q: enrol with a new code", "serial", "name")
	CertRevoked = declare(Conflict, "cert_revoked",
		"certificate %s of %q was revoked: enrol with a new code and a new key", "serial", "name")
	CertNewerRevoked = declare(Conflict, "cert_newer_revoked", "certificate %s of %q was revoked, "+
		"and is newer than this one or has its key: run mqcluster cert revoke --user, "+
		"then enrol with a new code and a new key", "serial", "name")
	CertKeyRevoked = declare(Conflict, "cert_key_revoked",
		"the request has the key of the revoked certificate %s: generate a new key", "serial")
	CertBlockLimit = declare(Conflict, "cert_block_limit", "the cluster already blocks %s serial numbers of which it "+
		"has no record: revoke the certificate with mqcluster cert revoke --user", "limit")
)

// Tenants.
var (
	TenantNameInvalid = declare(Invalid, "tenant_name_invalid",
		"%.80q is not a valid tenant name: use 1 to %s lower-case letters, digits and hyphens, and not park", "name", "limit")
	TenantPrefixInvalid = declare(Invalid, "tenant_prefix_invalid", "%.80q is not a valid prefix: it must end in /, have at most "+
		"%s bytes and %s levels, contain no + or #, and not begin with $", "prefix", "bytes", "levels")
	TenantNotFound = declare(NotFound, "tenant_not_found", "there is no tenant %.80q: see mqcluster tenant list", "name")
	TenantLimit    = declare(Conflict, "tenant_limit", "there are %s tenants already: remove one first", "limit")
	TenantRemoved  = declare(Conflict, "tenant_removed",
		"tenant %s was removed, and its name cannot be used again: choose another name", "name")
	TenantPrefixFixed = declare(Conflict, "tenant_prefix_fixed",
		"tenant %s has the prefix %q, which cannot change: keep it, or create another tenant", "name", "prefix")
	TenantPrefixTaken = declare(Conflict, "tenant_prefix_taken",
		"the prefix %q overlaps that of tenant %s: choose another prefix", "prefix", "name")
	TenantPrefixInUse = declare(Conflict, "tenant_prefix_in_use",
		"the tenant could read the retained messages under %q: clear them, or choose another prefix", "prefix")
	TenantClientID = declare(Conflict, "tenant_client_id",
		"the client ID %.80q is reserved for tenants: give the client another ID, and end its session", "client")
	TenantSuspended = declare(Denied, "tenant_suspended", "tenant %s is suspended: the park's administrator can resume it", "name")
	TenantActive    = declare(Conflict, "tenant_active", "tenant %s is active: suspend it before you remove it", "name")
	TenantQuota     = declare(Conflict, "tenant_quota",
		"tenant %s would exceed its limit for %s, which is %s: remove some first", "name", "quota", "limit")
	TenantUserName = declare(Invalid, "tenant_user_name", "the names of this tenant's new users must begin with %q", "prefix")
	TenantDiffers  = declare(Conflict, "tenant_differs",
		"user %.80q belongs to another tenant or to the park: only mqcluster tenant move moves a user, and only out of the park", "name")
	TenantOwnsName = declare(Conflict, "tenant_owns_name", "the name %.80q belongs to tenant %s, even without a user: "+
		"use another name, or give this one a new owner with mqcluster user add", "name", "tenant")
	TenantMoveQueued = declare(Conflict, "tenant_move_queued", "client %.80q has queued messages, which a move cannot keep, so no user "+
		"was moved: let the client receive them, or use --discard-queues", "client")
	TenantMoveDelayed = declare(Conflict, "tenant_move_delayed", "user %.80q has delayed messages, which a move cannot keep, so no user "+
		"was moved: wait until they are due, cancel them, or use --discard-queues", "name")
	TenantDenied = declare(Denied, "tenant_denied", "these credentials belong to tenant %s, and allow only the operations under "+
		"/v1/tenants/%[1]s/ (--tenant %[1]s) that are open to tenants", "name")
)
