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
		if o := (Object{c.Kind, c.Name}); a.objects().Version(o) != c.Version {
			r.Err = errEditConflict(o)
			return nil
		}
	}
	switch k := it.Kind.(type) {
	case *logpb.Item_UserLearn:
		r.Err = a.applyUserLearn(it.Tenant, k.UserLearn, r.Pos)
	case *logpb.Item_Enrol:
		r.Err = a.applyEnrol(k.Enrol)
	case *logpb.Item_AuditPut:
		a.storeAuditRecord(r.Pos, k.AuditPut)
	case *logpb.Item_SecretPut:
		a.applySecretPut(k.SecretPut)
	case *logpb.Item_TokenPut:
		r.Err = a.applyTokenPut(it.Tenant, k.TokenPut)
	case *logpb.Item_TokenSpend:
		r.Err = a.applyTokenSpend(k.TokenSpend)
	case *logpb.Item_TokenRevoke:
		r.Err = a.applyTokenRevoke(k.TokenRevoke)
	case *logpb.Item_ApiTokenPut:
		r.Err = a.applyAPITokenPut(it.Tenant, k.ApiTokenPut)
	case *logpb.Item_ApiTokenRemove:
		r.Err = a.applyAPITokenRemove(k.ApiTokenRemove)
	case *logpb.Item_LoginRenew:
		a.applyLoginRenew(k.LoginRenew)
	case *logpb.Item_AdminPublish:
		a.applyAdminPublish(it.Tenant, k.AdminPublish, r)
	case *logpb.Item_DelayedCancel:
		r.Err = a.applyDelayedCancel(it.Tenant, k.DelayedCancel)
	case *logpb.Item_ShareSettle:
		r.Count = a.applyShareSettle(k.ShareSettle)
	case *logpb.Item_ConnectorNote:
		r.Err = a.applyConnectorNote(k.ConnectorNote, r)
	case *logpb.Item_MemberPut:
		a.applyMemberPut(k.MemberPut)
	case *logpb.Item_MemberEndpoint:
		r.Err = a.applyMemberEndpoint(k.MemberEndpoint)
	case *logpb.Item_MemberPlace:
		r.Err = a.applyMemberPlace(k.MemberPlace)
	case *logpb.Item_MemberRemove:
		r.Err = a.applyMemberRemove(k.MemberRemove)
	case *logpb.Item_CertPut:
		r.Err = a.applyCertPut(k.CertPut)
	case *logpb.Item_CertRevoke:
		r.Err = a.applyCertRevoke(k.CertRevoke)
	case *logpb.Item_Resume:
		a.applyResume(k.Resume)
	case *logpb.Item_Apply:
		return a.applyDeclaredFile(it.By.GetActor(), k.Apply, r)
	case *logpb.Item_HistorySeal:
		r.Err = a.applyHistorySeal(k.HistorySeal)
	case *logpb.Item_HistoryTrim:
		r.Err = a.applyHistoryTrim(k.HistoryTrim)
	case *logpb.Item_HistoryGap:
		r.Err = a.applyHistoryGap(k.HistoryGap)
	case *logpb.Item_DeviceForget:
		r.Err = a.applyDeviceForget(k.DeviceForget)
	case *logpb.Item_DeviceKeep:
		a.applyDeviceKeep(k.DeviceKeep)
	case *logpb.Item_HistoryForget:
		r.Err = a.applyHistoryForget(k.HistoryForget)
	case *logpb.Item_AlarmOptionsEdit:
		a.applyAlarmOptionsEdit(it.By.GetActor(), k.AlarmOptionsEdit)
	case *logpb.Item_AlarmPut:
		a.applyAlarmPut(k.AlarmPut)
	case *logpb.Item_AlarmAck:
		r.Err = a.applyAlarmAck(it.By.GetActor(), k.AlarmAck)
	case *logpb.Item_AlarmNotified:
		a.recordWebhookDeliveries(k.AlarmNotified)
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
func (a *applier) applyAdminPublish(tenant string, c *logpb.AdminPublish, r *Result) {
	if c.UnlessRetainedAfter != 0 && a.hasNewerRetained(c.Topic, session.Pos(c.UnlessRetainedAfter)) {
		return
	}
	m := &session.Message{
		Topic: c.Topic, Payload: c.Payload, Properties: c.Properties,
		QoS: byte(c.Qos), Retain: c.Retain, Publisher: c.Publisher, Stamp: a.now, ExpiresAt: a.expiryTime(c.Expiry),
		Deadline: c.Deadline,
	}
	r.Matched = a.publishMessage(a.topicCache.Get(m.Topic), r.Pos, m, publisherInfo{apiTenant: tenant})
}
