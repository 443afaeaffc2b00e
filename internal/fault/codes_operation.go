package fault

// Values in forms and settings.
var (
	SettingInvalid      = declare(noKind, "setting_invalid", "%s: %q %w", "key", "value", "reason")
	SettingUnknown      = declare(noKind, "setting_unknown", "there is no setting %q: the settings are %s", "key", "keys")
	ValueNotSwitch      = declare(noKind, "value_not_switch", "must be on or off")
	ValueNotCount       = declare(noKind, "value_not_count", "is not a valid %s: use a whole number of at least 1", "what")
	ValueNotSize        = declare(noKind, "value_not_size", "is not a valid size: use a whole number and a unit, such as 64KiB or 1GiB")
	ValueTooSmall       = declare(noKind, "value_too_small", "is not a valid size: use at least %s", "limit")
	ValueNotAge         = declare(noKind, "value_not_age", "is not a valid age: use 0 for no limit, or a duration of at least 1s, such as 90m or 168h")
	ValueNotDuration    = declare(noKind, "value_not_duration", "is not a valid duration: use at least 1s, such as 15m, 12h or 2d")
	LimitOutOfRange     = declare(Invalid, "limit_out_of_range", "the %s %s is out of range: use 0 for no limit, or up to %s", "what", "value", "limit")
	PacketSizeTooSmall  = declare(Invalid, "packet_size_too_small", "the packet size %s is too small for any CONNECT: use at least 64", "size")
	RolesTooMany        = declare(noKind, "roles_too_many", "too many roles (%s): a user can have at most %s", "count", "limit")
	ZoneUnknown         = declare(noKind, "zone_unknown", "unknown zone %.60q: use a name such as Europe/Berlin or UTC, or an offset such as +01:00", "zone")
	ExpiryInvalid       = declare(noKind, "expiry_invalid", "the expiry is not a valid date: use the form 2027-03-31 or 2027-03-31T18:00:00+01:00, or never")
	APITokenNameInvalid = declare(Invalid, "api_token_name_invalid",
		"the name of an API token must be 1 to %s bytes of text: name the person or application that uses it", "limit")
	ArgumentIsSecret = declare(Invalid, "argument_is_secret",
		"an argument contains a token, an enrolment code or a private key, which others could read there: check the order of the arguments")
	CertificateRevokedMeanwhile = declare(Conflict, "certificate_revoked_meanwhile",
		"its certificate has been revoked in the meantime, so no new one was issued")
)

// Backups and the files of listeners.
var (
	RecipientInvalid = declare(noKind, "recipient_invalid",
		"is not a valid age recipient: use one that begins with age1, as printed by mqcluster backup keygen or age-keygen")
	BackupNeedsVoter = declare(Conflict, "backup_needs_voter",
		"node %s is not a voter, and only voters have the CA key: take backups on a voter", "node")
	QueueRefusing = declare(Unavailable, "queue_refusing",
		"the message would join the full queue %s: publish it again when that connector or share group has delivered some of its backlog", "queue")
	BackupDiskFull = declare(Unavailable, "backup_disk_full",
		"the disk of node %s is nearly full, and the node needs the remaining space: free some disk space, or write the backup to another disk", "node")
	BackupNotScheduled = declare(Conflict, "backup_not_scheduled",
		"node %s has no backup schedule: set backup.directory and backup.recipient in its configuration", "node")
	FileUnreadable         = declare(noKind, "file_unreadable", "cannot read %s (%w): %s", "file", "reason", "remedy")
	FileWithoutKey         = declare(noKind, "file_without_key", "file %s has no private key: %s", "file", "remedy")
	FileWithoutCertificate = declare(noKind, "file_without_certificate", "file %s has no certificate: %s", "file", "remedy")
	KeyMismatch            = declare(noKind, "key_mismatch",
		"key %s does not match the certificate in %s: set the key that the certificate was issued for", "key", "file")
	PEMCorrupt = declare(noKind, "pem_corrupt", "the PEM block at line %s of %s is truncated or corrupt: copy the complete file again", "line", "file")
)

// Warnings about alarms, drains, share groups and histories.
var (
	WebhookReplacesFile   = declare(noKind, "webhook_replaces_file", "it replaces the webhook of alarms.webhook.url_file, which is no longer called")
	WebhookUnsigned       = declare(noKind, "webhook_unsigned", "calls will not be signed, because no secret was given with the URL")
	SilenceClientUnknown  = declare(noKind, "silence_client_unknown", "no client has connected with the ID %.80q yet: check its spelling", "client")
	SilenceSubjectUnknown = declare(noKind, "silence_subject_unknown",
		"%.80q is not a watched role or history, so no such alarm can be silenced: check its spelling", "name")
	WatchedRoleUnused = declare(noKind, "watched_role_unused", "no user has the role %q in %s: check its spelling; a role from an authentication backend or an enrolment "+
		"code counts once a device has logged in with it; a role in a JWT is watched, but not known here", "role", "setting")
	DrainUnreachable    = declare(noKind, "drain_unreachable", "Node %s is unreachable and cannot be drained.", "node")
	DrainLeavesNone     = declare(noKind, "drain_leaves_none", "No other node is ready: the clients will not be able to reconnect.")
	DrainKeepsLeader    = declare(noKind, "drain_keeps_leader", "No other voter is ready: %s will remain the leader.", "node")
	DrainLeavesOne      = declare(noKind, "drain_leaves_one", "Only %s will be left to serve clients: if it fails, no node can serve them.", "node")
	ShareOrderPerFilter = declare(noKind, "share_order_per_filter",
		"the group has several filters, and messages stay in order only within each of them: subscribe with one filter that matches all messages whose order matters")
	ShareUnused = declare(noKind, "share_unused",
		"no member has joined share group %q: check that the name is as in the workers' filter, $share/NAME/FILTER", "name")
	ShareEnds = declare(noKind, "share_ends", "share group %.200q ends with its last member: its waiting jobs (%s) are set aside, "+
		"and it receives no new jobs until a worker subscribes again; an operator of the cluster can then retry them (mqcluster share refused --retry %s)",
		"filter", "jobs", "group")
	ShareEndsWithLoss = declare(noKind, "share_ends_with_loss", "share group %.200q ends with its last member: its waiting jobs (%s) are deleted, "+
		"and it receives no new jobs until a worker subscribes again", "filter", "jobs")
	MoreSharesEnd     = declare(noKind, "more_shares_end", "more share groups (%s) end in the same way, with their waiting jobs (%s)", "groups", "jobs")
	HistoryRecordsAll = declare(noKind, "history_records_all", "history %s records every topic, so all QoS 0 messages go through the Raft log and cost as much as QoS 1: "+
		"to avoid that, narrow the filter or turn off its qos0 option", "name")
	HistoryWithoutPresence = declare(noKind, "history_without_presence",
		"history %s records $presence topics, but the setting presence is off: run mqcluster setting set presence on", "name")
	HistoryDropsFilter = declare(noKind, "history_drops_filter",
		"history %s stops recording the filter %.80q: its messages remain until a limit deletes them", "name", "filter")
	HistoriesExceedDisk = declare(noKind, "histories_exceed_disk", "the histories may grow to %s on every node, but node %s has space for only %s, so it will delete old "+
		"messages early: lower the maximum size, or enlarge the disks", "size", "node", "space")
)

// Changes that delete data, and so need force.
var (
	LossOfHistory       = declare(noKind, "loss_of_history", "removing history %s deletes all its messages (%s)", "name", "count")
	LossByHistoryLimits = declare(noKind, "loss_by_history_limits", "the new limits of history %s delete %s", "name", "what")
	LossOfConnector     = declare(noKind, "loss_of_connector",
		"removing connector %s discards %s undelivered and %s refused messages", "name", "count", "refused")
	LossByTenantQuota = declare(noKind, "loss_by_tenant_quota",
		"tenant %s has %s of queued messages, and the new quota drops the oldest", "name", "size")
	TenantWouldReadHistory = declare(noKind, "tenant_would_read_history",
		"history %s may have recorded messages under %s, which tenant %s could read", "history", "prefix", "name")
)

// Warnings about tenants.
var (
	ParkRulesReachTenant = declare(noKind, "park_rules_reach_tenant",
		"rules of the park allow access to the topics of tenant %s: see %s", "tenant", "names")
	ParkConnectorsReachTenant = declare(noKind, "park_connectors_reach_tenant",
		"connectors of the park send the messages of tenant %s elsewhere: see %s", "tenant", "names")
	ParkHistoriesReachTenant = declare(noKind, "park_histories_reach_tenant",
		"histories of the park record the messages of tenant %s: see %s", "tenant", "names")
	UsersHaveTenantPrefix = declare(noKind, "users_have_tenant_prefix",
		"names that begin with %q are for tenant %s: move or rename the users %s", "prefix", "tenant", "names")
	RetainedQuotasTooLarge = declare(noKind, "retained_quotas_too_large",
		"the tenants' retained_bytes add up to more than the setting retained.max_bytes, at which everybody's new topics are refused")
	QueueQuotasTooLarge = declare(noKind, "queue_quotas_too_large",
		"the tenants' queue_bytes add up to more than the setting queue.total_bytes, at which the tenant whose sessions hold the most loses messages")
)
