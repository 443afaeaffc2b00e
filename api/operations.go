package api

import (
	"github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/internal/problems"
)

// Operations has one field for each administrative operation. The server, the client, the audit log and
// the OpenAPI document are all derived from these fields. A field's type gives the request and the
// response, its comment is the operation's description in the document, and its tags are:
//
//	does      a summary in one sentence
//	get       the name of a query, which is served at POST /v1/NAME, and at GET if it needs no body
//	post      the name of a change, which is served at POST /v1/NAME and audited
//	rest      the method and path of its resource
//	pages     the path at which its list is served in pages
//	audit     its name in the audit log, if it has no post tag
//	role      the role that it needs over the network; default: viewer for a query, otherwise admin
//	of        the operations from which package admin derives it; ops implements the others
//	event     the name of a Watch's server-sent events; without it, the stream has lines of JSON
//	again     the request accepts an Idempotency-Key
//	limit     the size of the largest body in MiB; default: 256 KiB
//	defaults  an empty body is accepted, and asks for the defaults
//
// A function may block until its context ends. It returns a *fault.Error if an operator can remedy
// the cause. The server responds with 404 for a function that is nil.
type Operations struct {
	Cluster
	Clients
	Messages
	Security
	Connectors
	Histories
	Shares
	Management
	Explorer
	Alarms
	Tenants
}

// Connectors has the operations on bridges and sinks.
type Connectors struct {
	SetConnector    Do[connector.Request, Change]                       `rest:"PUT /v1/connectors/{name}" audit:"connector/set" limit:"4MiB" does:"Create or update a connector."`
	TryConnector    Do[connector.TrialRequest, connector.Trial]         `rest:"POST /v1/connectors/{name}/trial" audit:"connector/try" limit:"4MiB" does:"Test a connector without changing anything: log in to its target and, if requested, try a message."`
	RemoveConnector Do[string, Change]                                  `rest:"DELETE /v1/connectors/{name}" audit:"connector/remove" does:"Remove a connector and all messages that it still holds."`
	ListConnectors  Ask[connector.List]                                 `rest:"GET /v1/connectors" does:"List the connectors and their status."`
	ShowConnector   Do[string, connector.State]                         `rest:"GET /v1/connectors/{name}" does:"Get the status of a connector."`
	RefusedMessages Do[connector.RefusedQuery, Page[connector.Refused]] `rest:"GET /v1/connectors/{name}/refused" does:"List the messages that a connector could not deliver, with the reasons."`
	RetryMessages   Do[connector.Retry, connector.Moved]                `rest:"POST /v1/connectors/{name}/retry" audit:"connector/retry" defaults:"" does:"Queue the refused messages again, with their original time and position."`
	SkipMessages    Do[connector.Skip, connector.Moved]                 `rest:"POST /v1/connectors/{name}/skip" audit:"connector/skip" defaults:"" does:"Skip the oldest queued messages by moving them to the refused messages."`
	PauseConnector  Do[string, Change]                                  `rest:"PUT /v1/connectors/{name}/pause" audit:"connector/pause" does:"Pause a connector; its messages are queued."`
	ResumeConnector Do[string, Change]                                  `rest:"DELETE /v1/connectors/{name}/pause" audit:"connector/resume" does:"Resume a paused connector."`
	Move            Ask[Move]                                           `rest:"GET /v1/move" does:"Get the progress of a migration from another broker."`
	ProveMove       Ask[Proof]                                          `rest:"POST /v1/move/proof" audit:"move/prove" does:"Send test messages to the old broker and back over the migration bridge, and start a check of the retained messages."`
}

// Cluster has the operations on the cluster, its nodes and its settings.
type Cluster struct {
	Status Ask[Status] `get:"status" does:"Get the cluster status as seen by this node."`
	// A member that does not respond within a second is reported as down.
	Overview      Ask[Overview]          `rest:"GET /v1/overview" does:"Get a cluster overview: nodes, alarms and counters."`
	WatchOverview Watch[None, Overview]  `of:"Overview" rest:"GET /v1/watch/overview" event:"overview" does:"Stream the overview once per second."`
	History       Ask[History]           `rest:"GET /v1/history" does:"Get the rates of each node for the last ten minutes."`
	Trends        Do[TrendQuery, Trends] `rest:"GET /v1/trends" does:"Get the cluster's message rates, clients and queues for up to seven days."`
	// This is cheaper than the counts of /v1/devices.
	CountDevices Ask[DeviceCounts] `rest:"GET /v1/device-counts" does:"Count devices by state. In a large fleet, flapping and never_connected can be up to a minute old."`
	// Nodes count by client and topic only while this is requested at least every 15 seconds. Subtract two responses
	// to get rates.
	Top Ask[Top] `get:"top" does:"Get activity counters for every node, client and topic."`
	// As a side effect, a listener reloads certificate files that have changed and are valid.
	Checkup Ask[Checkup] `get:"checkup" does:"Run diagnostic checks on every node and on the cluster."`
	// A node that does not respond within two seconds has an error instead.
	ListListeners Ask[[]NodeListeners] `rest:"GET /v1/listeners" does:"List the listeners of every node, with their state and certificates."`
	// Every node hashes its state at one Raft log index, and keeps serving. Differences are not an error.
	Verify Ask[Verification] `get:"verify" role:"operator" does:"Compare the data stored on the nodes."`
	// Every node reads all its files. Damage is reported in the response, and is not an error.
	VerifyHistory Ask[HistoryVerification] `get:"verify/history" role:"operator" does:"Check the history segment files of every node."`
	// The response names the nodes that did not report their problems.
	Problems Do[problems.Query, problems.List] `rest:"GET /v1/problems" does:"List recently refused clients and lost messages, newest first."`
	Debug    Do[DebugRequest, DebugFile]       `rest:"GET /v1/debug/{what}" role:"operator" does:"Get a diagnostics file for the node's process: goroutines, heap profile or CPU profile."`
	Routes   Do[RouteQuery, Page[Route]]       `rest:"GET /v1/routes" does:"List the topic filters for which nodes receive QoS 0 messages."`

	// A node that removes itself drains first.
	Leave Do[LeaveRequest, Change] `post:"leave" does:"Remove a member from the cluster."`
	// The node refuses new clients until this is called with off.
	Drain     Do[DrainRequest, DrainResult] `post:"drain" role:"operator" defaults:"" does:"Drain this node, and return once its clients have disconnected."`
	PlanDrain Do[string, DrainPlan]         `rest:"GET /v1/nodes/{node}/drain" does:"Preview the effect of draining a node."`
	// Only an admin is told why a node would not start again.
	CheckStop Do[StopQuery, StopVerdict] `rest:"GET /v1/nodes/{node}/stop" does:"Check whether a node can be stopped now, and whether it will start again."`
	// Repeating the request changes nothing.
	BeginDrain Do[DrainHow, DrainPlan] `rest:"PUT /v1/nodes/{node}/drain" audit:"drain" role:"operator" defaults:"" does:"Start draining a node without waiting for its clients to disconnect."`
	EndDrain   Do[DrainEnd, DrainPlan] `rest:"DELETE /v1/nodes/{node}/drain" audit:"drain" role:"operator" does:"Return a drained node to service."`
	// Each node disconnects the clients beyond its share. The response is sent when they have gone.
	Balance Ask[[]Share] `post:"balance" role:"operator" does:"Rebalance clients across the nodes."`

	PlanConfig  Do[ConfigRequest, ConfigResult] `get:"config/plan" role:"admin" limit:"4MiB" defaults:"" does:"Preview the changes that config/apply would make."`
	ApplyConfig Do[ConfigRequest, ConfigResult] `post:"config/apply" limit:"4MiB" defaults:"" does:"Reload this node's configuration and apply the settings that can change at run time."`

	GroupDevices Do[ProfileRequest, []DeviceGroup] `get:"config/devices" role:"admin" defaults:"" does:"Group the connected and recently seen devices by how they connect and log in."`

	// With a name, only the setting with that key is returned.
	ListSettings Do[string, []Setting]           `get:"setting/list" defaults:"" does:"List the cluster's settings."`
	SetSetting   Do[SettingChange, Change]       `post:"setting/set" does:"Change a cluster setting."`
	Export       Ask[Exported]                   `rest:"GET /v1/export" role:"operator" does:"Export users, ACLs, settings, connectors, histories and share strategies as YAML, without secrets."`
	Apply        Watch[ApplyRequest, ApplyEvent] `rest:"POST /v1/apply" event:"apply" audit:"apply" limit:"24MiB" does:"Apply a file of users, ACLs, settings, connectors, histories and share strategies. The last event has the result, or is a problem."`
	// It needs an admin, because it reveals whether a password is right. The last event has the result, or is a
	// problem.
	PlanApply Watch[ApplyRequest, ApplyEvent] `rest:"POST /v1/apply/plan" event:"apply" limit:"24MiB" does:"Preview what applying a file would change, and which connected clients would lose access."`
	// The response also says what a step would cause to expire.
	Clock     Do[ClockRequest, ClockReading] `get:"clock/show" defaults:"" does:"Read the cluster's clock."`
	StepClock Do[ClockRequest, ClockReading] `of:"Clock" post:"clock/step" does:"Advance the cluster's clock."`

	// If it fails after the response has begun, the trailer Mqcluster-Error has the problem, and the data is unusable.
	Backup         Download                 `post:"backup" limit:"16MiB" defaults:"" does:"Stream a backup of the entire cluster state."`
	ListBackupJobs Ask[BackupJobs]          `rest:"GET /v1/backup-jobs" does:"List the backup schedules and their last results."`
	ReportBackup   Do[BackupReport, Change] `rest:"PUT /v1/backup-jobs/{name}" audit:"backup/report" does:"Report the result of an external backup job."`
	// The data of the events, joined, is a file for mqcluster restore. It is complete only if the last event has the
	// result. History segments are not included.
	BackupFile Watch[BackupFileRequest, BackupFileEvent] `rest:"POST /v1/backup-file" event:"backup" audit:"backup" does:"Stream an encrypted backup file as events, for clients that cannot read trailers."`
	// The response does not wait for the backup, whose result appears in /v1/backup-jobs.
	StartBackup Do[string, Change] `rest:"POST /v1/nodes/{node}/backup" audit:"backup/start" does:"Run a node's backup schedule now."`
	// Existing objects change only with overwrite. After an error, a part may be imported; repeating the batch is
	// safe.
	Import Do[ImportBatch, ImportResult] `post:"import" limit:"16MiB" does:"Import data from another broker, or parts of a backup."`
}

// Clients has the operations on clients and their sessions.
type Clients struct {
	Connections  Do[ConnectionQuery, Page[Connection]] `rest:"GET /v1/clients" does:"List the connected clients on all nodes."`
	WatchClients Watch[None, ClientEvent]              `rest:"GET /v1/watch/clients" event:"client" does:"Stream client connect and disconnect events from all nodes."`
	// The last will is published.
	KickClient Do[string, Kicked] `rest:"DELETE /v1/clients/{client}" audit:"session/kick" role:"operator" does:"Disconnect a client. Its session is kept, and it can reconnect."`

	// The sessions of connectors, imports and share groups are left out.
	SessionPage Do[SessionQuery, Page[SessionState]] `rest:"GET /v1/sessions" does:"List the sessions of all clients, connected or offline."`
	ShowSession Do[string, SessionDetail]            `rest:"GET /v1/sessions/{client}" does:"Get the details of a session, including its subscriptions."`
	EndSession  Do[string, Change]                   `rest:"DELETE /v1/sessions/{client}" audit:"session/end" role:"operator" does:"End a session: delete its subscriptions and its queue, and close its connection."`
	// It needs user, away_for or both, and never ends the session of a connected client. It responds with 404 if the user
	// has neither an account nor a session.
	EndSessions Do[SessionSelection, SessionsEnded] `rest:"POST /v1/sessions/end" audit:"session/end" role:"operator" does:"End the offline sessions of a user, or those that have been offline for some time."`
	// The name is the client ID. Messages that are already in flight may still arrive.
	PurgeSession Do[string, SessionPurged] `post:"session/purge" role:"operator" does:"Discard all queued messages of a session. Its subscriptions are kept."`

	QueuedMessages Do[QueueQuery, Page[QueuedMessage]] `rest:"GET /v1/sessions/{client}/messages" role:"operator" does:"List the messages that are queued for a session, oldest first, with their payloads."`

	ListDevices    Do[DeviceQuery, DevicePage] `rest:"GET /v1/devices" does:"List devices, online and offline, or the users that have never connected, with counts by state."`
	ShowDevice     Do[string, Device]          `rest:"GET /v1/devices/{client}" does:"Get the record of a device."`
	DeviceSummary  Do[string, DeviceSummary]   `rest:"GET /v1/devices/{client}/summary" does:"Get the record, session and bans of any client ID."`
	DeviceAccess   Do[string, DeviceAccess]    `rest:"GET /v1/devices/{client}/access" does:"Get the user, ACL rules and certificates that apply to a device."`
	DeviceTimeline Do[TimelineQuery, Timeline] `rest:"GET /v1/devices/{client}/events" does:"List the events of a device, newest first, with the reason for each disconnect."`
	ForgetDevice   Do[string, Change]          `rest:"DELETE /v1/devices/{client}" audit:"device/forget" does:"Delete the record of an offline device, and hide its timeline."`

	DeviceTopics Do[DeviceTopicsQuery, DeviceTopics] `rest:"GET /v1/devices/{client}/topics" does:"List the topics that a client ID has published to, with its latest known message on each."`
}

// Messages has the operations on messages and topics.
type Messages struct {
	// The response is sent when the message is committed to the Raft log. ACL rules do not apply.
	Publish Do[Message, Published] `rest:"POST /v1/publish" audit:"publish" again:"" role:"operator" limit:"24MiB" does:"Publish a message. With an Idempotency-Key, repeating the request on the same node within ten minutes does not publish it again."`
	// A timeout has status 200 too. No node sends the message after the wait has ended. ACL rules do not apply.
	Request Do[DeviceRequest, RequestResult] `rest:"POST /v1/request" audit:"request" role:"operator" limit:"24MiB" does:"Publish a message, and wait for a device's reply."`
	// The steps of each node are in order.
	Trace  Watch[TraceRequest, TraceStep] `rest:"POST /v1/trace" role:"operator" does:"Trace messages through the cluster, as a continuous stream of one JSON value per line."`
	Tail   Watch[TailQuery, TailEvent]    `rest:"GET /v1/watch/messages" event:"message" does:"Stream messages that match a filter as they are published."`
	Topics Do[TopicQuery, TopicList]      `rest:"GET /v1/topics" does:"List the levels below a topic, with rates and retained messages."`

	ListDelayed Do[DelayedQuery, Page[DelayedMessage]] `rest:"GET /v1/delayed" role:"operator" does:"List the messages that were published to $delayed/SECONDS/TOPIC and still wait, in the order in which they are due."`
	// If the response has not_found, nothing was cancelled, and the message may have been published.
	CancelDelayed Do[string, Change] `rest:"DELETE /v1/delayed/{position}" audit:"delayed/cancel" role:"operator" does:"Cancel a delayed message."`
	// The name is a filter for the topics, without $delayed/SECONDS/.
	ClearDelayed Do[string, DelayedCleared] `post:"delayed/clear" role:"operator" does:"Cancel the delayed messages of all topics that match a filter."`
	// The name is a filter, as for cancelling all delayed messages.
	ClearOverdue Do[string, DelayedCleared] `post:"delayed/clear-overdue" role:"operator" does:"Cancel the overdue delayed messages that match a filter."`
	// The name is a filter, as for cancelling delayed messages.
	PublishOverdue Do[string, DelayedPublished] `post:"delayed/publish" role:"operator" does:"Publish the overdue delayed messages that match a filter, in the order in which they were due."`

	RecordedMessages Do[RecordedQuery, RecordedPage] `rest:"GET /v1/messages" role:"operator" does:"List the recorded messages that match a filter, oldest first."`

	// The messages are ordered by the levels of their topics.
	Retained   Do[RetainedQuery, Page[RetainedMessage]] `rest:"GET /v1/retained" does:"List retained messages."`
	RetainedAt Do[string, RetainedMessage]              `rest:"GET /v1/retained/{topic...}" does:"Get the retained message of a topic."`
	// Either payload or text must be set. With expiry_s, even 0, an unchanged message is published too.
	PutRetained    Do[Message, Published] `of:"RetainedAt, Publish" rest:"PUT /v1/retained/{topic...}" audit:"retained/set" role:"operator" limit:"24MiB" does:"Set the retained message of a topic. An unchanged message is not published again."`
	DeleteRetained Do[string, Published]  `of:"RetainedAt, Publish" rest:"DELETE /v1/retained/{topic...}" audit:"retained/clear" role:"operator" does:"Clear the retained message of a topic."`

	// The name is the topic filter.
	ClearRetained Do[string, RetainedCleared] `post:"retained/clear" role:"operator" does:"Clear the retained messages of all topics that match a filter."`
	// Subscribers get no message, as when a retained message expires. A message that is replaced meanwhile is kept.
	ClearOldRetained Do[OldRetained, RetainedCleared] `rest:"POST /v1/retained/clear-old" audit:"retained/clear" role:"operator" does:"Delete the retained messages that match a filter and have reached an age."`
}

// Security has the operations on authentication, permissions and certificates.
type Security struct {
	AddUser Do[UserAdd, Change] `post:"user/add" does:"Add a user."`
	SetUser Do[UserSet, Change] `post:"user/set" does:"Update a user."`
	PutUser Do[UserSet, Change] `of:"SetUser, AddUser" rest:"PUT /v1/users/{user}" audit:"user/set" does:"Create or update a user."`
	// If one user is invalid, none is changed. If the cluster fails midway, repeat the import to finish it.
	ImportUsers Do[UserImport, UserImportResult] `post:"user/import" limit:"4MiB" does:"Add or update users in bulk."`
	RemoveUser  Do[string, Change]               `rest:"DELETE /v1/users/{user}" audit:"user/remove" does:"Remove a user and disconnect its clients."`
	// Roles that clients get only from a JWT are listed if they have rules.
	ListRoles Ask[[]RoleUsage] `pages:"/v1/roles" does:"List the roles that users have or that have ACL rules."`

	// It returns 409 if the subject has rules.
	AddAcl          Do[Acl, Change]              `post:"acl/add" limit:"16MiB" does:"Add ACL rules for a subject that has none."`
	SetAcl          Do[Acl, Change]              `rest:"PUT /v1/acls/{subject}" audit:"acl/set" limit:"16MiB" does:"Replace the ACL rules of a subject."`
	ClearAcl        Do[Acl, Change]              `of:"SetAcl" rest:"DELETE /v1/acls/{subject}" audit:"acl/set" does:"Remove the ACL rules of a subject."`
	ListAcls        Ask[[]Acl]                   `pages:"/v1/acls" does:"List the ACL rules by subject."`
	ExplainAcl      Do[AclQuestion, AclAnswer]   `get:"acl/explain" does:"Check whether a user is allowed an action, and show the deciding rule."`
	TestAcl         Do[AclTest, []AclCaseResult] `get:"acl/test" limit:"16MiB" defaults:"" does:"Evaluate test cases against ACL rules, which need not be the active ones."`
	ListAclVersions Ask[[]AclVersion]            `get:"acl/history" does:"List the stored versions of the ACL rules, oldest first."`
	// The rollback is atomic, and becomes a new version. It fails if somebody changes the rules meanwhile.
	RollbackAcl Do[AclRollback, AclRolledBack] `post:"acl/rollback" does:"Restore an earlier version of the ACL rules."`

	// It returns 409 instead of shortening an operator's ban or changing its reason.
	AddBan    Do[BanRequest, Change] `post:"ban/add" does:"Ban an address, a user or a client ID across the cluster, including clients that are already connected."`
	PutBan    Do[BanRequest, Change] `rest:"PUT /v1/bans/{kind}/{value}" audit:"ban/add" defaults:"" does:"Ban an address, a user or a client ID, or replace its existing ban."`
	RemoveBan Do[BanRequest, Change] `rest:"DELETE /v1/bans/{kind}/{value}" audit:"ban/remove" does:"Lift a ban."`
	ListBans  Ask[[]Ban]             `pages:"/v1/bans" does:"List the active bans."`

	CreateToken Do[TokenRequest, Token] `post:"token/create" defaults:"" does:"Create a join token for adding nodes."`
	ListTokens  Ask[[]TokenInfo]        `get:"token/list" does:"List the join tokens."`
	RevokeToken Do[string, Change]      `post:"token/revoke" does:"Revoke a join token or an enrolment code, given its ID or its text."`

	TestSources Do[SourceTest, []SourceAnswer] `get:"source/test" role:"admin" defaults:"" does:"Test a login against this node's authentication backends without storing anything."`
	CreateCode  Do[CodeRequest, Code]          `post:"enrolment/create" does:"Create an enrolment code with which devices obtain certificates. Revoke it with token/revoke."`
	ListCodes   Ask[[]Code]                    `get:"enrolment/list" does:"List the enrolment codes, without their secrets."`

	CreateAPIToken Do[APITokenRequest, APIToken] `rest:"POST /v1/api-tokens" audit:"api-token/create" does:"Create an API token. Its secret is shown only in this response."`
	ListAPITokens  Ask[[]APITokenInfo]           `pages:"/v1/api-tokens" does:"List the API tokens, without their secrets."`
	RemoveAPIToken Do[string, Change]            `rest:"DELETE /v1/api-tokens/{id}" audit:"api-token/remove" does:"Remove an API token, given its ID, its text or a name that only it has. It stops working immediately."`

	ListLogins Ask[[]LoginInfo]            `pages:"/v1/logins" does:"List the dashboard sessions."`
	EndLogins  Do[string, Change]          `rest:"DELETE /v1/logins/{name}" audit:"login/end" does:"End all dashboard sessions of a name."`
	TestLogin  Do[LoginTest, []LoginCheck] `rest:"GET /v1/login-test" role:"admin" does:"Check this node's dashboard login methods, and the role that a person would get."`

	IssueCert Do[CertRequest, IssuedCert] `post:"cert/issue" does:"Issue a certificate for a client or for listeners."`
	ListCerts Ask[[]Cert]                 `get:"cert/list" does:"List the certificates that the cluster issued."`
	// The name is the serial number. Clients that are connected with the certificate are disconnected.
	RevokeCert Do[string, Change] `post:"cert/revoke" does:"Revoke a certificate."`
	// The name need not be that of an existing user.
	RevokeUserCerts Do[string, Change] `post:"cert/revoke-user" does:"Revoke all client certificates that the cluster's CA issued to a name."`
	// The response begins with the certificates that clients see.
	RenewNode Do[NodeCertRequest, []Cert] `post:"cert/renew-node" defaults:"" does:"Renew this node's certificates."`
	CA        Ask[CACerts]                `get:"cert/ca" does:"Get the cluster's CA certificates."`
	CAStatus  Ask[CAStatus]               `get:"ca/status" does:"Get the cluster's CAs and the progress of a rotation."`
	// The nodes trust the new CA in addition to the old one. Those that do not yet are in not_applied.
	RotateCA Do[CARequest, CAResult] `post:"ca/rotate" defaults:"" does:"Replace the cluster CA with a new one."`
	// The nodes get certificates of the new CA, and all certificates of the old one become invalid. The nodes in
	// not_applied finish this by themselves when they return.
	RetireCA Do[CARequest, CAResult] `post:"ca/retire" defaults:"" does:"Stop trusting a CA that has been replaced."`

	ListAudit Do[AuditQuery, []AuditRecord] `pages:"/v1/audit" does:"List the audit records of requested changes, newest first."`
}
