package fsm

import (
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// Level is the highest feature level that this binary supports.
const Level = LevelV070

// MinLevel is the feature level that all code outside this package assumes, and MinRelease is the release that added
// it. A rolling upgrade starts from that release.
const (
	MinLevel   = LevelV060
	MinRelease = "0.6.0"
)

// A feature level names the commands and behaviour that a cluster may use once every member supports them.
// The first version is level 1, and each comment lists what its level adds.
const (
	levelQueueQoS0   = 2 // the setting queue.qos0
	levelParkedWills = 3 // after a takeover, the will waits for the previous connection's disconnect record
	// LevelImport adds SessionPut, UserPut.replaces, the actions receive and request, and the subject anonymous.
	LevelImport = 4
	// LevelLeft adds Session.left, the Raft index of a disconnect, and an applied index in mesh messages.
	LevelLeft = 5
	// LevelServing adds members that never vote, and the setting cluster.voters.
	LevelServing = 6
	// LevelIdentity adds BanPut, BanRemove, AuditPut, AclReplace, SecretPut, Item.by, UserPut.scram and quota,
	// certificate fields in ACL rules, and AclVersion records.
	LevelIdentity = 7
	// LevelAPI adds ApiTokenPut, ApiTokenRemove and AdminPublish.
	LevelAPI = 8
	// LevelHandover orders session takeovers: a claim names the previous connection and is applied after its end.
	// Messages for a share group that is entirely offline go to the first member that returns. A QoS 2 message is
	// identified by packet ID, topic and payload, instead of packet ID alone. A bridge's will that reports its
	// disconnection needs no ACL rule. Rules may contain %{user} and %{client}. A Tick has the wall time offset.
	LevelHandover = 9
	// LevelConnectors adds ConnectorPut, ConnectorRemove, ConnectorNote, Claim.connector, the setting presence,
	// UserLearn, Enrol and TokenPut.enrolment.
	LevelConnectors = 10
	// LevelJoining adds MemberPut.level. Without it, the cluster is at level 0 from a join until that node is up.
	LevelJoining = 11
	// LevelSelfCheck adds a digest of the applied commands to the state, which nodes compare.
	LevelSelfCheck = 12
	// LevelAccess adds CertRevoke, CertPut.key_hash and renews, UserRemove.revoke_certs, Enrol.replace,
	// UserPut.expires_at and no_password, SessionPut.epoch, and several passwords and names for a user from an
	// authentication backend.
	LevelAccess = 13
	// LevelOrder adds barriers to the QoS 0 streams between nodes, and ACL rules that begin with $+.
	LevelOrder = 14
	// LevelQueues adds ConnectorPut.level (for files with keys that older nodes would ignore) and its limits, and
	// ConnectorNote.paused, settlement and retries. Each connector gets counters and its own queue filters.
	LevelQueues = 15
	// LevelApply adds the Apply command for declarative files, the owners of objects, and UserPut.declared.
	LevelApply = 16
	// LevelHistory adds histories, their commands, replay, device records, receipts and the settings devices.*.
	LevelHistory = 17
	// LevelDashboard adds alarm records and acknowledgements, the settings alarms.*, and dashboard logins.
	LevelDashboard = 18
	// LevelLarge lets a node keep the data of large Raft log entries in segment files. It adds no command.
	LevelLarge = 19
	// LevelV040 is the level of release 0.4.0.
	// It adds CertPut.presented, CertRevoke.serial and Resume, and revoking a name also covers
	// certificates of which the cluster has no record. It adds AdminPublish.publisher, By.frequent, the setting
	// backup.history and the connector key webhook.expect. Item.condition, ObjectChange.version,
	// Apply.base_version and Apply.file make changes conditional. Audit records store error codes, not sentences.
	// Share groups give a member no more messages than its window. It also adds SharePut, the ACL action join,
	// the settings sparkplug.aware and subscriptions.overlap (with Out.copy and Inflight.copy), the Sparkplug field
	// quality, a connector's rate and the fast hash of generated passwords. A group commit is one entry (Packs).
	// It adds DelayedPut, DelayedCancel, Message.deadline, User.password_set_at, and the settings delayed.*, login.* and
	// audit.max_age. MemberPlace adds zones and witnesses.
	// For alarms it adds AlarmOptionsEdit, DeviceKeep, HistoryForget, HistoryPut.expect_every, the roles of a JWT in
	// device records, the records of users, and the setting alarms.offline_thresholds. Idle connections have no receipts.
	LevelV040 = 20
	// LevelV050 is the level of release 0.5.0. Its nodes name their level when they ask for votes. It adds
	// UserLearn.client, add_id and forget, UserPut.own, the records of tenants' removed users, Sparkplug births behind
	// a prefix, and separate limits for the audit records of tenants' changes and publishes. It also adds ShareReturn,
	// ShareSettle, Failure, prefetching, skipped acknowledgements, and the revision of delayed wills. For
	// alarms it adds User.description, Device.cert, Silence.alarm, usual_clients and the setting alarms.offline_by_user.
	// It adds the setting compatibility.emqx, with Session.port and Release.next_clean_start.
	LevelV050 = 21
	// LevelV060 is the level of release 0.6.0. It adds the setting sys.scope, and the records of users that AnyRole watches.
	// It stores Claim.profile, in the device record or for the user.
	// MemberEndpoint records the floating address, with which the wills of a failed node's clients are delayed.
	// An arrival cancels a delayed will at once (Session.arrival), and so does Release.withdraw_will. With Release.newest_job,
	// only a job that was alone in flight has a failed attempt. It adds Alarm.clearing_since.
	// It stores equal answers of an HTTP backend once (Origin.answer), removes such a backend's user with its last login, and
	// adds Claim.owns_client and Bearer.is_answer.
	// A new user cannot have a name that belongs to another tenant, except with UserPut.take_name.
	// A subscription to a single topic without a retained message stores no progress of a retained delivery.
	LevelV060 = 22
	// LevelV070 is the level of release 0.7.0.
	LevelV070 = 23
)

// LevelRevocation is the name that LevelV040 had in release 0.4.0.
//
// Deprecated: Use LevelV040.
const LevelRevocation = LevelV040

// LevelOf returns the feature level that all members need before a command may be proposed, because an older
// one would halt or diverge. what names the feature for a refusal, such as "a ban", and is empty for level 1.
func LevelOf(item *logpb.Item) (level uint32, what string) {
	if level, what = levelOfKind(item); level > LevelV040 {
		return level, what
	}
	if item.Tenant != "" || item.By.GetTenant() != "" || item.GetAuditPut().GetBy().GetTenant() != "" {
		return LevelV040, "a tenant"
	}
	if item.By.GetFrequent() || item.GetAuditPut().GetBy().GetFrequent() || item.GetAdminPublish().GetPublisher() != "" {
		return LevelV040, "recording the sender of a message or of a denied request"
	}
	if item.GetAuditPut().GetCode() != "" {
		return LevelV040, "recording the code of an error"
	}
	if item.Condition != nil {
		return max(level, LevelV040), "a conditional edit"
	}
	if item.By != nil && level < LevelIdentity {
		return LevelIdentity, "an audit log entry"
	}
	return level, what
}

func levelOfKind(item *logpb.Item) (uint32, string) {
	switch k := item.Kind.(type) {
	case *logpb.Item_Publish, *logpb.Item_Subscribe, *logpb.Item_Unsubscribe, *logpb.Item_Progress,
		*logpb.Item_Rel, *logpb.Item_Outbound, *logpb.Item_SessionEnd, *logpb.Item_Trim,
		*logpb.Item_TokenSpend, *logpb.Item_TokenRevoke, *logpb.Item_MemberRemove:
		return 1, ""
	case *logpb.Item_Release:
		if k.Release.GetWithdrawWill() {
			return LevelV060, "withdrawing a delayed will"
		}
		return 1, ""
	case *logpb.Item_UserRemove:
		if k.UserRemove.GetRevokeCerts() {
			return LevelAccess, "revoking a user's certificates"
		}
		return 1, ""
	case *logpb.Item_CertRevoke:
		if k.CertRevoke.GetSerial() != "" {
			return LevelV040, "revoking a certificate of which the cluster has no record"
		}
		return LevelAccess, "revoking a user's certificates"
	case *logpb.Item_MemberEndpoint:
		return LevelV060, "recording the floating address"
	case *logpb.Item_MemberPlace:
		return LevelV040, "a zone or a witness"
	case *logpb.Item_ShareReturn, *logpb.Item_ShareSettle:
		return LevelV050, "setting failed messages of a share group aside"
	case *logpb.Item_SharePut:
		return LevelV040, "a strategy for a share group"
	case *logpb.Item_TenantPut, *logpb.Item_TenantSuspend, *logpb.Item_TenantRemove, *logpb.Item_TenantMove, *logpb.Item_TenantUsage:
		return LevelV040, "a tenant"
	case *logpb.Item_Resume:
		return LevelV040, "recording a restore or a recovery"
	case *logpb.Item_CertPut:
		if k.CertPut.GetPresented() {
			return LevelV040, "using a certificate of which the cluster has no record"
		}
		if len(k.CertPut.GetKeyHash()) > 0 || k.CertPut.GetRenews() != "" {
			return LevelAccess, "a certificate's key and predecessor"
		}
		return 1, ""
	case *logpb.Item_Claim:
		if k.Claim.GetOwnsClient() || k.Claim.GetWill().GetBearer().GetIsAnswer() {
			return LevelV060, "a login that an HTTP backend has decided for one connection"
		}
		if k.Claim.GetWill().GetBearer() != nil {
			return LevelIdentity, "a last will authorized by a certificate or JWT"
		}
		return 1, ""
	case *logpb.Item_MemberPut:
		if k.MemberPut.GetLevel() != 0 {
			return LevelJoining, "recording the feature level of a joining node"
		}
		if k.MemberPut.GetServingOnly() {
			return LevelServing, "a non-voting node"
		}
		return 1, ""
	case *logpb.Item_TokenPut:
		if k.TokenPut.GetEnrolment() != nil {
			return LevelConnectors, "a device enrolment code"
		}
		return 1, ""
	case *logpb.Item_UserLearn:
		if c := k.UserLearn; c != nil && (c.Client != nil || c.AddId != 0 || len(c.Forget) > 0) {
			return LevelV050, "storing a backend's answer for one client ID"
		}
		if level, what := levelOfACL(&logpb.AclPut{Rules: k.UserLearn.GetOrigin().GetRules()}); level >= LevelV040 {
			return level, what // An older node would ignore a backend's rule that denies joining a group.
		}
		if c := k.UserLearn; c.GetAdd() != "" || c.GetConfirm() != 0 || c.GetDrop() != 0 ||
			len(c.GetOrigin().GetAliases()) > 0 || c.GetOrigin().GetRefusal() != "" {
			return LevelAccess, "a user with multiple passwords or names"
		}
		return LevelConnectors, "an externally managed user"
	case *logpb.Item_Enrol:
		if k.Enrol.GetReplace() {
			return LevelAccess, "an enrolment that replaces certificates"
		}
		return LevelConnectors, "an externally managed user"
	case *logpb.Item_UserPut:
		return levelOfUser(k.UserPut)
	case *logpb.Item_SettingPut:
		return levelOfSetting(k.SettingPut)
	case *logpb.Item_AclPut:
		return levelOfACL(k.AclPut)
	case *logpb.Item_AclReplace:
		level, what := uint32(LevelIdentity), "a rollback"
		for _, acl := range k.AclReplace.GetAcls() {
			if l, w := levelOfACL(acl); l > level {
				level, what = l, w
			}
		}
		return level, what
	case *logpb.Item_SessionPut:
		if k.SessionPut.GetEpoch() != 0 {
			return LevelAccess, "importing a queue during a migration"
		}
		return LevelImport, "an import"
	case *logpb.Item_Apply:
		return levelOfApply(k.Apply), "applying a file"
	case *logpb.Item_HistoryPut:
		if k.HistoryPut.GetExpectEvery() != 0 {
			return LevelV040, "watching for silent topics"
		}
		return LevelHistory, "message history"
	case *logpb.Item_HistoryForget:
		return LevelV040, "watching for silent topics"
	case *logpb.Item_DeviceKeep:
		return LevelV040, "keeping the record of a watched device"
	case *logpb.Item_AlarmOptionsEdit:
		if c := k.AlarmOptionsEdit; c != nil && (c.UsualClients != nil || c.PutSilence.GetAlarm() != nil) {
			return LevelV050, "recording the extent of an alarm"
		}
		return LevelV040, "a silence or an alarm webhook for the cluster"
	case *logpb.Item_HistoryRemove, *logpb.Item_HistorySeal, *logpb.Item_HistoryTrim, *logpb.Item_HistoryGap:
		return LevelHistory, "message history"
	case *logpb.Item_DeviceForget:
		return LevelHistory, "keeping device records"
	case *logpb.Item_AlarmPut, *logpb.Item_AlarmAck, *logpb.Item_AlarmNotified:
		if len(item.GetAlarmPut().GetClearing()) > 0 {
			return LevelV060, "recording that an alarm is clearing"
		}
		return LevelDashboard, "recording alarms"
	case *logpb.Item_BanPut, *logpb.Item_BanRemove:
		return LevelIdentity, "a ban"
	case *logpb.Item_AuditPut:
		return LevelIdentity, "an audit log entry"
	case *logpb.Item_SecretPut:
		return LevelIdentity, "a cluster-wide secret"
	case *logpb.Item_ApiTokenPut, *logpb.Item_ApiTokenRemove:
		if item.GetApiTokenPut().GetLogin() != nil {
			return LevelDashboard, "a personal dashboard login"
		}
		return LevelAPI, "an API token"
	case *logpb.Item_LoginRenew:
		return LevelDashboard, "a personal dashboard login"
	case *logpb.Item_AdminPublish:
		if k.AdminPublish.GetUnlessRetainedAfter() != 0 {
			return LevelV040, "tenants"
		}
		if k.AdminPublish.GetDeadline() != 0 {
			return LevelV040, "a request that waits for a reply"
		}
		return LevelAPI, "publishing through the API"
	case *logpb.Item_DelayedPut, *logpb.Item_DelayedCancel:
		return LevelV040, "a delayed message"
	case *logpb.Item_ConnectorPut:
		if k.ConnectorPut.GetBirths() && k.ConnectorPut.GetLevel() < LevelQueues {
			return LevelQueues, "this connector"
		}
		if level := k.ConnectorPut.GetLevel(); level > LevelConnectors {
			return level, "this connector"
		}
		return LevelConnectors, "a connector"
	case *logpb.Item_ConnectorNote:
		if n := k.ConnectorNote; n != nil && (n.Paused != nil || n.Settlement != nil || len(n.Retries) > 0) {
			return LevelQueues, "managing a connector's queue"
		}
		return LevelConnectors, "a connector"
	case *logpb.Item_ConnectorRemove:
		return LevelConnectors, "a connector"
	}
	return Level, "this command" // a new command, for which a test demands a case above
}

// levelOfApply returns the highest feature level that any part of an Apply command needs.
func levelOfApply(c *logpb.Apply) uint32 {
	level := uint32(LevelApply)
	if c != nil && (c.BaseVersion != nil || c.File != nil) {
		level = LevelV040
	}
	for _, change := range c.GetChanges() {
		if change.Kind == KindHistory {
			level = max(level, LevelHistory) // even without a command: an older node does not know the kind
		}
		if change.Version != "" || change.Kind == KindShare || change.Kind == KindTenant {
			level = max(level, LevelV040)
		}
		for _, item := range change.Items {
			l, _ := LevelOf(item)
			level = max(level, l)
		}
	}
	return level
}

func levelOfUser(c *logpb.UserPut) (uint32, string) {
	switch {
	case c.GetTakeName():
		return LevelV060, "giving a tenant's user name a new owner"
	case c.GetOwn():
		return LevelV050, "recording that a person has chosen a password"
	case c != nil && c.Description != nil:
		return LevelV050, "a user's description"
	case auth.IsFastHash(c.GetHash()):
		return LevelV040, "the fast hash of a generated password"
	case c.GetDeclared():
		return LevelApply, "a password hash from a file"
	case c != nil && c.ExpiresAt != nil:
		return LevelAccess, "a user's expiry date"
	case c.GetNoPassword():
		return LevelAccess, "a user that never takes its password from an authentication backend"
	case auth.FromEMQX(c.GetHash()):
		return LevelAccess, "a bcrypt or EMQX password hash"
	case c.GetSetQuota():
		return LevelIdentity, "a per-user limit"
	case c.GetScram() != "":
		return LevelIdentity, "a SCRAM password"
	case c.GetReplaces() != "" || auth.Foreign(c.GetHash()):
		return LevelImport, "a password from another broker"
	}
	return 1, ""
}

// levelOfSetting returns the feature level that the setting's key needs. Unsetting is allowed at any level.
func levelOfSetting(c *logpb.SettingPut) (uint32, string) {
	for _, k := range SettingKeys() {
		if k.Key == c.GetKey() && k.Level > 1 && c.GetValue() != "" {
			return k.Level, k.Key
		}
	}
	return 1, ""
}

// levelOfACL returns the highest feature level that the subject or one of its rules needs.
func levelOfACL(c *logpb.AclPut) (level uint32, what string) {
	level = 1
	need := func(l uint32, w string) {
		if l > level {
			level, what = l, w
		}
	}
	if tenant, _ := tenancy.SplitSubject(c.GetSubject()); tenant != "" {
		need(LevelV040, "a tenant")
	}
	if c.GetSubject() == auth.Anonymous {
		need(LevelImport, "the subject anonymous")
	}
	for _, r := range rulesOf(c.GetRules()) {
		if !r.Action.Wide() {
			need(LevelImport, "a rule with the action "+r.Action.String())
		}
		if r.Action == auth.Join {
			need(LevelV040, "a rule with the action join")
		}
		if r.Named() {
			need(LevelIdentity, "a rule with a certificate placeholder")
		}
		if r.Levelled() {
			need(LevelHandover, "a rule with %{user} or %{client}")
		}
		if r.AnyDollar() {
			need(LevelOrder, "a rule with $+")
		}
	}
	return level, what
}

// raiseReachedLevel stores the feature level that all members support, if it is the highest so far, and
// starts the connector counters and device records that the new level enables.
func (a *applier) raiseReachedLevel() {
	if a.level <= a.reached || a.level < LevelIdentity {
		return
	}
	before := a.reached
	a.setReachedLevel(a.level)
	a.set([]byte(metaLevel), uint64Value(uint64(a.level)))
	for _, name := range sortedKeys(a.visible.connectors) {
		a.connectors.ensureLedger(name)
	}
	if before < LevelHistory && a.level >= LevelHistory {
		a.startDeviceTimeline()
	}
	if a.level >= LevelV050 {
		a.resetGroups()
	}
}

func (st *state) setReachedLevel(level uint32) {
	st.reached = level
	st.updateVisible(func(t *visibleState) { t.reached = level })
}

// Reached returns the highest feature level that all members ever supported at the same time, or 0 below
// LevelIdentity. Commands of that level may be proposed, because CheckNodeLevel keeps older nodes out.
// It does not block.
func (s *Store) Reached() uint32 { return s.visible.Load().reached }

// CheckNodeLevel returns an error if a node of this feature level must not join, lead or serve clients. It would
// halt at commands that it does not know, or silently ignore rules that it does not know. It does not block.
func (s *Store) CheckNodeLevel(level uint32) error {
	if reached := s.Reached(); level < reached {
		return fault.Errorf(fault.Conflict, "the node's version is too old for this cluster, which has reached feature level %d: "+
			"install the version of the other nodes", reached)
	}
	return nil
}
