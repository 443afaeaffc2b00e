package problems

import (
	"strings"
	"time"
)

// The kinds of problems.
const (
	KindLogin       = "login"     // authentication failed
	KindTLS         = "tls"       // the TLS handshake failed
	KindWebSocket   = "websocket" // path, origin or subprotocol
	KindDuplicateID = "twins"     // two devices share a client ID
	KindPacket      = "packet"    // a packet exceeded the size limit
	KindQueue       = "queue"     // messages were dropped
	KindPermission  = "right"     // the client has no permission for a topic
	KindLimit       = "room"      // a limit was reached
	KindBan         = "ban"
	KindProtocol    = "protocol" // the client did not speak valid MQTT
	KindNode        = "node"     // the node could not serve clients
)

// Kinds returns all kinds of problems.
func Kinds() []string {
	return []string{KindLogin, KindTLS, KindWebSocket, KindDuplicateID, KindPacket, KindQueue, KindPermission, KindLimit, KindBan, KindProtocol, KindNode}
}

// Reasons that have no other name. The reasons in the broker's metrics are used unchanged, and those in the
// listeners' metrics with the prefix listener_.
const (
	DuplicateID = "client_id_taken_over"
	QueueFull   = "queue_full"  // a session's queue in the replicated state is full
	ShareFull   = "share_full"  // a queue of a share group is full
	ShareEnded  = "share_ended" // messages of a share group were deleted with a member

	ShareAbandoned  = "share_abandoned"  // a share group has ended, and its backlog was set aside
	ShareUnreadable = "share_unreadable" // a message that no member may take was set aside
	ShareDiscarded  = "share_discarded"  // a member has refused a message, or was denied one whose QoS 2 delivery had begun

	ShareFailed  = "share_failed"  // the members of a share group keep failing on a message
	AckSkipped   = "ack_skipped"   // a member has not acknowledged a message
	WindowStuck  = "window_stuck"  // such messages fill its window
	ShareRefused = "share_refused" // such a message was set aside
	TopicAlias   = "topic_alias"   // a client has used a topic alias that it had not set on this connection

	NotAcknowledging = "not_acknowledging" // a connected client has acknowledged nothing for minutes
	LeftUnfinished   = "left_unfinished"   // a client keeps disconnecting before it has acknowledged anything
	QoS2Repeated     = "qos2_repeated"     // a QoS 2 message without the DUP flag was taken for a retransmission
	TooLarge         = "too_large"         // a message exceeded its subscriber's Maximum Packet Size
	PublishDenied    = "publish_denied"
	SubscribeDenied  = "subscribe_denied"
	Panic            = "panic"        // a bug has ended a connection
	MeshRefused      = "mesh_refused" // a host that is not a member has connected to the mesh port

	TenantFlood = "tenant_flood" // a message was delayed, because its tenant floods a queue or history of the park

	EMQXOff   = "emqx_off"   // a subscription needs the setting compatibility.emqx
	EMQXTopic = "emqx_topic" // a subscription is to a system topic of EMQX that has no equivalent

	QueueRefusing   = "queue_refusing"   // a message was refused, because it would join a full connector or share group
	QueueAged       = "queue_aged"       // queued messages were deleted for their age while queue.max_age was set
	QueueAbandoned  = "queue_abandoned"  // the queues were full, and a session that nobody can resume has lost its messages
	QueueDenied     = "queue_denied"     // queued messages were deleted, because their client may no longer read them
	QueueUnreadable = "queue_unreadable" // likewise, but it is not known that the client ever could, so there is no alarm

	DelayedLate    = "delayed_late"    // an overdue delayed message was dropped
	DelayedOverdue = "delayed_overdue" // one was set aside
	DelayedDenied  = "delayed_denied"  // its publisher had lost access

	QueuesFull    = "queues_full"    // the limit for all sessions' queues is reached
	TenantFull    = "tenant_full"    // the quota for a tenant's queues is reached
	BufferFull    = "buffer_full"    // a connection's memory buffer is full
	BacklogFull   = "backlog_full"   // the limit for all connections' buffers is reached
	ForwardBroken = "forward_broken" // the link to another node broke
	ForwardFull   = "forward_full"   // the queue of QoS 0 messages to another node is full
	OutOfOrder    = "overtaken"      // a forwarded QoS 0 message came after a later one of its publisher
	SingleCopy    = "single_copy"    // one PUBLISH carried several subscription identifiers
	Stalled       = "stalled"        // a client has stopped reading
	NoConnect     = "hung_up"        // a client closed the connection after the TLS handshake, before CONNECT
	ReservedTopic = "closed_topic"   // the topic has a reserved prefix
	WrongPath     = "path"           // a WebSocket request has the wrong path
	WrongOrigin   = "origin"         // a WebSocket request has a forbidden origin
	WrongProtocol = "subprotocol"    // a WebSocket request has the wrong subprotocol
	AddressBanned = "scanner"        // an address was banned automatically
	Flapping      = "flapping"       // a client ID was banned for connecting too often

	WaitedForSlot      = "waited_for_place"     // for a slot under limits.unauthenticated_connections
	WaitedForHandshake = "waited_for_handshake" // for a core, or for connected clients to be served
	WaitedForCluster   = "waited_for_cluster"   // for the Raft log to take the claim of its session

	OpenFiles   = "listener_open_files"   // the process has too few file descriptors for another client
	SystemFiles = "listener_system_files" // the machine has none left

	UnknownUser      = "unknown_user"
	WrongPassword    = "wrong_password"
	WrongUsername    = "username_mismatch" // the user name differs from the one in the certificate
	BackendRefused   = "source_refuses"    // an authentication backend rejected the password or the account
	UnusableAnswer   = "source_answer"     // an HTTP backend's answer cannot be applied
	RecheckFailed    = "recheck_failed"    // a backend gave no verdict, so its cached answer was used
	AnswersForgotten = "answers_deleted"   // cached answers of an HTTP backend were beyond their limit
	Expired          = "user_expired"
	LockoutGuard     = "lockout_protection" // the password was not tried at the LDAP directory
	NoCredentials    = "no_credentials"
	NoPassword       = "no_password" // a user name came with an empty password, or none
	InvalidProof     = "proof"
	Enrolment        = "enrolment"
	Unverifiable     = "unchecked" // the authentication backend or the JWT keys are unavailable
)

// noConnectRemedy names the likely causes when a client disconnects between the TLS handshake and CONNECT.
const noConnectRemedy = "the client may not trust the cluster CA (mqcluster cert ca); a load balancer health check should use /readyz instead"

// Explain returns the kind, code, description and remedy of a problem. A cause that is a known code takes the
// place of the reason. Any other cause, a text such as "what: remedy", overrides the reason's texts.
func Explain(reason, cause string) (kind, name, what, remedy string) {
	if kind, what, remedy = describeReason(cause); kind != "" {
		return kind, cause, what, remedy
	}
	kind, what, remedy = describeReason(reason)
	if kind == "" {
		kind, what, remedy = KindProtocol, strings.ReplaceAll(reason, "_", " "), "check the node's server log"
	}
	if cause != "" {
		what = cause
		if before, after, cut := strings.Cut(cause, ": "); cut {
			what, remedy = before, after
		}
	}
	return kind, reason, what, remedy
}

// String returns the description, detail and remedy of the problem on one line.
func (r *Report) String() string {
	_, _, what, remedy := Explain(r.Reason, r.preciseCause())
	if detail := formatDetail(r.Detail); detail != "" {
		what += " (" + detail + ")"
	}
	return what + ": " + remedy
}

// preciseCause returns r.Cause. Authentication has one error for all missing credentials, but if there is a
// user name, only the password is missing.
func (r *Report) preciseCause() string {
	if r.Cause == NoCredentials && r.User != "" {
		return NoPassword
	}
	return r.Cause
}

// describeReason returns the kind, description and remedy for a reason code. kind is "" for an unknown code.
func describeReason(reason string) (kind, what, remedy string) {
	switch reason {
	case WrongPassword:
		return KindLogin, "wrong password", "correct the password on the device, or set a new one with mqcluster user passwd"
	case BackendRefused:
		return KindLogin, "the authentication backend rejected the password or the account", "check the detail, then correct the password on the device or the account in the backend"
	case UnusableAnswer:
		return KindLogin, "the authentication backend's answer cannot be applied", "change the service so that it no longer sends what the detail names"
	case RecheckFailed:
		return KindNode, "the authentication backend could not confirm a login, so its cached answer was used",
			"fix the fault that the detail names; to end a user's access meanwhile, run mqcluster user disable"
	case AnswersForgotten:
		return KindNode, "the oldest cached answers of the HTTP backend were deleted, so their clients cannot log in during an outage",
			"give this user's clients a fixed ID and user name, or set auth.sources.http.per_connection, or raise limits.memory"
	case LockoutGuard:
		return KindLogin, "the password was not tried, to protect the directory account from lockout", "find the device that sends wrong passwords for this user; mqcluster source test shows when the limit ends and how to lift it"
	case Expired:
		return KindLogin, "the user has expired", "if the user should still have access, set a new date with mqcluster user expire"
	case UnknownUser:
		return KindLogin, "unknown user", "correct the user name on the device, or add the user with mqcluster user add"
	case WrongUsername:
		return KindLogin, "the user name does not match the certificate",
			"correct the user name on the device, or set ignore_username on the listener"
	case NoCredentials:
		return KindLogin, "no user name and password", "configure credentials on the device, or set allow_anonymous on the listener"
	case NoPassword:
		return KindLogin, "no password", "configure the user's password on the device"
	case InvalidProof, "credentials", "authentication":
		return KindLogin, "the credentials are not valid", "check the detail and the device's settings"
	case Enrolment:
		return KindLogin, "certificate enrolment failed", "check the detail and mqcluster enrolment list"
	case Unverifiable:
		return KindLogin, "the credentials cannot be verified", "restore access to the authentication backend or the JWT issuer's keys named in the detail"
	case "disabled":
		return KindLogin, "the user is disabled", "if the user should have access again, run mqcluster user enable"
	case "throttled":
		return KindLogin, "too many logins failed", "find the origin of the wrong passwords with mqcluster problems --kind login, and fix or ban it; other devices can connect when they retry"
	case "busy":
		return KindLimit, "too many concurrent logins", "the clients are admitted gradually; a node with more cores verifies logins faster"
	case "tenant":
		return KindLogin, "wrong tenant", "make the user, its JWT or backend, its certificate and the listener name the same existing tenant"
	case "tenant_suspended":
		return KindLogin, "the tenant is suspended", "resume it with mqcluster tenant resume"
	case "foreign_session":
		return KindLogin, "the client ID belongs to another user", "give each device a unique client ID, or end the old session with mqcluster session end"
	case "banned", "listener_banned":
		return KindBan, "banned", "see mqcluster ban list, and lift the ban with mqcluster ban remove"
	case AddressBanned:
		return KindBan, "banned automatically, and rate-limited while a node is busy", "fix the devices at that address, or block it with mqcluster ban add"
	case Flapping:
		return KindBan, "banned automatically for connecting too often", "fix the device or raise abuse.flap_limit, and lift the ban with mqcluster ban remove"

	case "listener_tls":
		return KindTLS, "the TLS handshake failed", "reproduce the client's connection with mqcluster doctor --connect"
	case NoConnect:
		return KindTLS, "closed the connection before identifying itself", noConnectRemedy
	case WrongPath:
		return KindWebSocket, "wrong WebSocket path", "correct the URL that the client uses, or the listener's path"
	case WrongOrigin:
		return KindWebSocket, "WebSocket origin not allowed", "if the page is yours, add its origin to the listener's allowed_origins, " +
			"or have a proxy that also serves the page keep its Host (nginx: proxy_set_header Host $http_host)"
	case WrongProtocol:
		return KindWebSocket, "wrong WebSocket subprotocol", "set the subprotocol to mqtt in the client"
	case "listener_websocket":
		return KindWebSocket, "not a WebSocket request", "use a client that supports MQTT over WebSocket, or connect to another port"
	case "listener_proxy":
		return KindProtocol, "no PROXY header from a load balancer", "configure the load balancer to send the header, " +
			"including on health checks (HAProxy: send-proxy-v2, check-send-proxy), or X-Forwarded-For with WebSocket " +
			"(nginx: proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for), or remove it from the listener's proxy_from"

	case DuplicateID:
		return KindDuplicateID, "two devices share a client ID", "give each device a unique client ID"
	case "packet_size":
		return KindPacket, "packet exceeds the size limit", "send smaller packets, or raise limits.max_packet_size or the user's limit"
	case "listener_too_much":
		return KindPacket, "CONNECT packet too large", "check what the client sends before it is authenticated"
	}
	return describeOtherReason(reason)
}

// describeOtherReason continues describeReason, for permissions, queues, limits and connection failures.
func describeOtherReason(reason string) (kind, what, remedy string) {
	switch reason {
	case PublishDenied:
		return KindPermission, "not authorised to publish", "if this should be allowed, add a rule with mqcluster acl add; mqcluster acl explain shows the deciding rule"
	case SubscribeDenied:
		return KindPermission, "not authorised to subscribe", "if this should be allowed, add a rule with mqcluster acl add; mqcluster acl explain shows the deciding rule"
	case "join_denied":
		return KindPermission, "not authorised to join the group of a shared subscription",
			"if this should be allowed, add an allow join rule; mqcluster acl explain USER join GROUP shows the deciding rule"
	case "will":
		return KindPermission, "not authorised to publish its last will", "allow the last will topic with mqcluster acl add, or correct it on the device"
	case ReservedTopic:
		return KindPermission, "reserved topic", "use another topic: prefixes such as $SYS and $presence are reserved for the server"
	case "history_filter":
		return KindProtocol, "invalid $history filter", "correct the filter on the client: it has the form $history/FROM/+/FILTER, such as $history/2h/+/plant/#"
	case "history_not_recorded":
		return KindPermission, "no history records the topics of a $history filter", "correct the filter (see mqcluster history list), or record its topics with mqcluster history set"
	case "delayed_invalid":
		return KindProtocol, "a delayed message has an invalid delay or no topic", "publish to $delayed/SECONDS/TOPIC, with 1 to 4294967 seconds"
	case "delayed_limit":
		return KindLimit, "limit of delayed messages reached", "raise delayed.max_messages or delayed.max_bytes, or cancel some delayed messages"
	case DelayedLate:
		return KindQueue, "a delayed message was overdue by more than delayed.max_late", "publish it again if it is still wanted; raise delayed.max_late to outlast longer outages"
	case DelayedOverdue:
		return KindQueue, "an overdue delayed message was set aside", "run mqcluster delayed publish FILTER or mqcluster delayed clear FILTER --overdue"
	case DelayedDenied:
		return KindQueue, "the publisher of a delayed message lost access before it was due", "if that was not intended, restore its access and publish the message again"
	case "history_unreadable":
		return KindNode, "the start of a $history subscription could not be found", "check the detail and mqcluster status, and have the client subscribe again"
	case "history_subscriptions":
		return KindLimit, "limit of 100 $history subscriptions per session reached", "unsubscribe from those that the client no longer needs, or use wildcards"
	case "topic_levels":
		return KindPermission, "too many topic levels", "use shorter topics, or raise limits.topic_levels"

	case QueueFull:
		return KindQueue, "queue full, oldest messages dropped; a connected client may still receive some",
			"find out why the client is offline or slow; if it is expected to be offline this long, enlarge the volumes, or raise queue.max_messages or queue.max_bytes with mqcluster setting set if they are set"
	case ShareFull:
		return KindQueue, "backlog of a share group full, oldest messages dropped", "find slow or offline members with " +
			"mqcluster share show, and add workers; or raise queue.max_messages or queue.max_bytes with mqcluster setting set"
	case ShareEnded:
		return KindQueue, "messages of a share group deleted with a subscription or session", "give the workers persistent " +
			"sessions, or subscribe at QoS 1; a QoS 2 message whose delivery has begun may go to no other worker"
	case ShareAbandoned:
		return KindQueue, "the last member of a share group left, and its backlog was set aside",
			"start the workers and run mqcluster share refused GROUP --retry, or discard the messages with --clear"
	case ShareUnreadable:
		return KindQueue, "a message that no member of a share group may read or receive was set aside",
			"mqcluster share refused GROUP says why; correct the ACL rules or the workers' Maximum Packet Size, and then use --retry"
	case ShareDiscarded:
		return KindQueue, "messages of a share group discarded after a worker refused them, or lost access during their QoS 2 delivery",
			"read the worker's log; MQTT forbids passing such a message to another worker"
	case ShareFailed:
		return KindQueue, "workers disconnect while they process a message, which is tried again later",
			"read the workers' logs; mqcluster share refused GROUP lists the messages"
	case ShareRefused:
		return KindQueue, "a message on which workers keep failing was set aside",
			"inspect it with mqcluster share refused GROUP, and then use --retry or --clear"
	case QueuesFull:
		return KindQueue, "cluster-wide queue limit reached, oldest messages dropped; a connected client may still receive some",
			"end unused sessions with mqcluster session end, enlarge the volumes, or raise queue.total_messages and queue.total_bytes if they are set"
	case TenantFull:
		return KindQueue, "tenant's quota for queues reached, oldest messages dropped; a connected client may still receive some",
			"find out why the client is offline or slow, end the tenant's unused sessions, or raise the quota with mqcluster tenant set NAME --queue-bytes SIZE"
	case QueueAged:
		return KindQueue, "queued messages dropped because they exceeded queue.max_age or expired", "if subscribers need older messages, raise queue.max_age with mqcluster setting set"
	case QueueDenied:
		return KindQueue, "queued messages deleted, because the client may no longer read them",
			"if that was not intended, correct the rules (see mqcluster acl history) and publish the messages again"
	case QueueUnreadable:
		return KindQueue, "queued messages deleted, because the client subscribes to more than it may read",
			"if it needs the deleted messages, correct its permissions (see mqcluster acl explain) and publish them again; " +
				"otherwise narrow its subscription, which ends this report"
	case QueueAbandoned:
		return KindQueue, "no room for the queue of a removed user, messages dropped", "end the session with mqcluster session end"
	case QueueRefusing:
		return KindLimit, "publish refused, because a connector or share group is full", "repair the connector's target or start the group's " +
			"workers, and retry or clear their rejected messages; or raise queue.total_bytes or the tenant's quota. Publishes resume by themselves"
	case BufferFull:
		return KindQueue, "slow consumer, messages dropped", "find out why the client is slow, or give it a persistent session; limits.memory and limits.client_buffer limit the messages buffered for it"
	case TooLarge:
		return KindQueue, "messages dropped for exceeding the subscriber's Maximum Packet Size", "raise Maximum Packet Size in the client, or publish smaller messages"
	case NotAcknowledging:
		return KindProtocol, "connected, but not acknowledging its messages", "read the client's log and restart it; its messages stay queued"
	case LeftUnfinished:
		return KindProtocol, "keeps disconnecting before it acknowledges a message",
			"read the client's log; mqcluster session show CLIENT --messages lists the message on which it fails"
	case QoS2Repeated:
		return KindProtocol, "ignored a QoS 2 message without DUP that repeats an unfinished one",
			"nothing is lost if the client retransmits without DUP; if it forgets its packet IDs at a restart, have it start a clean session, or put an ID into each payload"
	case Panic:
		return KindNode, "a bug has ended a connection", "report the stack trace in the server log"
	case MeshRefused:
		return KindNode, "a host that is not a member connected to the mesh port", "stop a removed node, or close the port to other hosts"
	case ForwardBroken:
		return KindQueue, "QoS 0 messages dropped when the link to another node broke", "repair the network between the nodes, or publish with QoS 1"
	case ForwardFull:
		return KindQueue, "QoS 0 messages dropped while being forwarded to another node", "check the load of the nodes and the network between them, or publish with QoS 1"
	case OutOfOrder:
		return KindQueue, "QoS 0 messages dropped because they arrived out of order", "find out why this node paused or fell behind, or publish with QoS 1"
	case SingleCopy:
		return KindProtocol, "sent one copy for several subscription identifiers, which Node-RED discards",
			"if the client misses messages, run mqcluster setting set subscriptions.overlap separate"
	case EMQXOff:
		return KindProtocol, "uses EMQX's $queue/ or client events, but compatibility.emqx is off",
			"run mqcluster setting set compatibility.emqx on, and restart the client so that it subscribes again"
	case EMQXTopic:
		return KindProtocol, "subscribed to a system topic of EMQX that is never published",
			"only $SYS/brokers/+/clients/+/connected and disconnected exist: write + for the node, and use /metrics for statistics"
	case BacklogFull:
		return KindLimit, "disconnected for holding the largest share of a full backlog", "find out why the client is slow, or raise limits.memory, an eighth of which is used to buffer messages"
	case Stalled:
		return KindProtocol, "stopped reading, disconnected", "find out why the client stopped reading; a device that sleeps needs a keep alive longer than its sleep, and limits.stall_timeout applies to clients without a keep alive"

	case "memory", "listener_memory":
		return KindLimit, "the node is low on memory", "give the node more memory, or raise limits.memory"
	case "listener_rate":
		return KindLimit, "the listener's connection rate limit was exceeded", "raise the listener's connect_rate if the node can handle the load; clients will retry"
	case "listener_max_connections", "listener_node_max_connections":
		return KindLimit, "connection limit reached", "raise max_connections, or add a node"
	case OpenFiles:
		return KindLimit, "the node's open file limit is reached",
			"raise LimitNOFILE in the systemd unit (or ulimit -n) and restart the node, or add a node"
	case SystemFiles:
		return KindLimit, "the machine's open file limit is reached", "raise the sysctl fs.file-max, or add a node"
	case "listener_budget":
		return KindLimit, "too many unauthenticated connections", "raise limits.unauthenticated_connections, or find out where the connections come from"
	case "inflight":
		return KindLimit, "disconnected for exceeding the Receive Maximum with QoS 2 messages in flight", "raise limits.receive_maximum or the user's limit, or make the client respect the limit"
	case WaitedForSlot:
		return KindLimit, "delayed by other unauthenticated connections", "a reconnect storm subsides without intervention; otherwise raise limits.unauthenticated_connections, or find out where the connections come from"
	case WaitedForHandshake:
		return KindLimit, "delayed by other TLS handshakes", "a reconnect storm subsides without intervention; a node with more cores completes handshakes faster"
	case WaitedForCluster:
		return KindLimit, "delayed because clients connect faster than the cluster can record them", "a reconnect storm subsides without intervention; otherwise check the nodes' CPU and disks, or find the clients that keep reconnecting"
	case "tenant_quota":
		return KindLimit, "a tenant's quota is used up", "see mqcluster tenant show, and raise the quota with mqcluster tenant set"
	case TenantFlood:
		return KindLimit, "throttled, because its tenant is filling a queue or history that others share", "find the client that publishes far more than usual; the park's alarm names the queue or history"
	case "user_connections", "subscriptions", "shared_groups":
		return KindLimit, "limit of " + strings.ReplaceAll(reason, "_", " ") + " reached", "raise the user's or the node's limit, or reduce the client's usage"
	case "ended_groups":
		return KindLimit, "no new share group, because too many have ended with messages set aside",
			"retry those messages, or discard them with mqcluster share refused --clear --ended; give workers a fixed group name"
	case "message_rate", "byte_rate":
		return KindLimit, "throttled for exceeding its rate limit", "raise the user's or the node's rate limit, or reduce the client's publish rate"

	case "unavailable", "listener_shutdown":
		return KindNode, "the node was not serving clients at the time", "check mqcluster status; clients reconnect automatically"
	case "timeout", "listener_timeout":
		return KindProtocol, "timed out waiting for data from the client", "check that the client uses MQTT, and check the network path to it"
	case AckSkipped:
		return KindProtocol, "a worker has not acknowledged some messages, which wait until it reconnects",
			"read the worker's log, fix the cause and restart it; a job that only takes long needs nothing"
	case WindowStuck:
		return KindProtocol, "disconnected a worker whose window is full of unacknowledged messages",
			"read the worker's log; if its jobs take this long, give it a Receive Maximum below 10"
	case TopicAlias:
		return KindProtocol, "invalid topic alias", "set limits.topic_alias_maximum to 0 on every node, and restart the client; " +
			"Paho Java repeats the aliases of its previous connection"
	case "protocol":
		return KindProtocol, "protocol violation", "update the client library, or check that the client uses MQTT"
	case "listener_connection":
		return KindProtocol, "the connection was lost", "check the network between the client and the node"
	case "syslog":
		return KindNode, "audit records are not reaching the syslog daemon", "check that the daemon is running, and check audit.syslog"
	}
	return "", "", ""
}

// minReportCount returns how many reports make a problem. A single session takeover is only a reconnect, and
// so is a single connection that ends with a message in flight.
func minReportCount(reason string) int64 {
	if reason == DuplicateID || reason == LeftUnfinished {
		return 3
	}
	return 1
}

// logIntervalOf returns LogInterval, or an hour for the reasons that a health check or a wide subscription causes all the time.
func logIntervalOf(reason string) time.Duration {
	if reason == NoConnect || reason == QueueUnreadable {
		return 60 * LogInterval
	}
	return LogInterval
}
