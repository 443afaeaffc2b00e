package fsm

import (
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// applyAdminCommand applies a command from an operator or from the cluster itself, and puts a refusal in
// r.Err. It returns an error only for an unknown command, which halts the node.
func (a *applier) applyAdminCommand(it *logpb.Item, r *Result) error {
	if c := it.Condition; c != nil {
		if objectVersions[c.Kind] == nil {
			return errUnknownCommand
		}
		if o := (Object{c.Kind, c.Name}); a.objects.objects().Version(o) != c.Version {
			r.Err = errEditConflict(o)
			return nil
		}
	}
	switch k := it.Kind.(type) {
	case *logpb.Item_UserLearn:
		r.Err = a.objects.applyUserLearn(it.Tenant, k.UserLearn, r.Pos)
	case *logpb.Item_Enrol:
		r.Err = a.certs.applyEnrol(k.Enrol)
	case *logpb.Item_AuditPut:
		a.audit.storeAuditRecord(r.Pos, k.AuditPut)
	case *logpb.Item_SecretPut:
		a.tokens.applySecretPut(k.SecretPut)
	case *logpb.Item_TokenPut:
		r.Err = a.tokens.applyTokenPut(it.Tenant, k.TokenPut)
	case *logpb.Item_TokenSpend:
		r.Err = a.tokens.applyTokenSpend(k.TokenSpend)
	case *logpb.Item_TokenRevoke:
		r.Err = a.tokens.applyTokenRevoke(k.TokenRevoke)
	case *logpb.Item_ApiTokenPut:
		r.Err = a.tokens.applyAPITokenPut(it.Tenant, k.ApiTokenPut)
	case *logpb.Item_ApiTokenRemove:
		r.Err = a.tokens.applyAPITokenRemove(k.ApiTokenRemove)
	case *logpb.Item_LoginRenew:
		a.tokens.applyLoginRenew(k.LoginRenew)
	case *logpb.Item_AdminPublish:
		r.Matched = a.applyAdminPublish(publisherInfo{apiTenant: it.Tenant}, k.AdminPublish, r.Pos)
	case *logpb.Item_SessionsEnd:
		applySessionsEnd(a, k.SessionsEnd, r)
	case *logpb.Item_RetainedDelete:
		r.Count = applyRetainedDelete(a, k.RetainedDelete)
	case *logpb.Item_DelayedCancel:
		r.Err = a.delayed.applyDelayedCancel(it.Tenant, k.DelayedCancel)
	case *logpb.Item_DelayedPublish:
		r.Count = a.delayed.applyDelayedPublish(it.Tenant, k.DelayedPublish)
	case *logpb.Item_ShareSettle:
		r.Count = a.applyShareSettle(k.ShareSettle)
	case *logpb.Item_ConnectorNote:
		r.Err = a.connectors.applyConnectorNote(k.ConnectorNote, r)
	case *logpb.Item_MemberPut:
		a.members.applyMemberPut(k.MemberPut)
	case *logpb.Item_MemberEndpoint:
		r.Err = a.members.applyMemberEndpoint(k.MemberEndpoint)
	case *logpb.Item_MemberPlace:
		r.Err = a.members.applyMemberPlace(k.MemberPlace)
	case *logpb.Item_MemberRemove:
		r.Err = a.members.applyMemberRemove(k.MemberRemove)
	case *logpb.Item_CertPut:
		r.Err = a.certs.applyCertPut(k.CertPut)
	case *logpb.Item_CertRevoke:
		r.Err = a.certs.applyCertRevoke(k.CertRevoke)
	case *logpb.Item_Resume:
		a.applyResume(k.Resume)
	case *logpb.Item_Apply:
		return a.objects.applyDeclaredFile(it.By.GetActor(), k.Apply, r)
	case *logpb.Item_HistorySeal:
		r.Err = a.histories.applyHistorySeal(k.HistorySeal)
	case *logpb.Item_HistoryTrim:
		r.Err = a.histories.applyHistoryTrim(k.HistoryTrim)
	case *logpb.Item_HistoryGap:
		r.Err = a.histories.applyHistoryGap(k.HistoryGap, r.Pos)
	case *logpb.Item_DeviceForget:
		r.Err = a.devices.applyDeviceForget(k.DeviceForget)
	case *logpb.Item_DeviceKeep:
		a.devices.applyDeviceKeep(k.DeviceKeep)
	case *logpb.Item_HistoryForget:
		r.Err = a.histories.applyHistoryForget(k.HistoryForget)
	case *logpb.Item_AlarmOptionsEdit:
		a.alarms.applyAlarmOptionsEdit(it.By.GetActor(), k.AlarmOptionsEdit)
	case *logpb.Item_AlarmPut:
		a.alarms.applyAlarmPut(k.AlarmPut)
	case *logpb.Item_AlarmAck:
		r.Err = a.alarms.applyAlarmAck(it.By.GetActor(), k.AlarmAck)
	case *logpb.Item_AlarmNotified:
		a.alarms.recordWebhookDeliveries(k.AlarmNotified)
	case *logpb.Item_Trim:
		a.applyTrim(k.Trim)
	default:
		return a.applyObjectCommand(it, r)
	}
	return nil
}

// APIPublisherPrefix starts the publisher ID of a message that was sent through the admin API. The sender's
// name in the audit log follows. No client can connect with such an ID.
const APIPublisherPrefix = "$api/"

// applyAdminPublish publishes a message that has no client session, such as an operator's. It comes through
// the Raft log even at QoS 0, so every node has it.
func (a *applier) applyAdminPublish(from publisherInfo, c *logpb.AdminPublish, at session.Pos) (matched bool) {
	if c.UnlessRetainedAfter != 0 && a.tenants.hasNewerRetained(c.Topic, session.Pos(c.UnlessRetainedAfter)) {
		return false
	}
	m := &session.Message{
		Topic: c.Topic, Payload: c.Payload, Properties: c.Properties,
		QoS: byte(c.Qos), Retain: c.Retain, Publisher: c.Publisher, Stamp: a.now, ExpiresAt: a.expiryTime(c.Expiry),
		Deadline: c.Deadline,
	}
	if from.isRejected {
		from.rejectedOf, m.Publisher = m.Publisher, "" // A bridge would otherwise take it for its own echo.
	}
	return a.publishMessage(a.topicCache.Get(m.Topic), at, m, from)
}
