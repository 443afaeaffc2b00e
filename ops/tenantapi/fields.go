package tenantapi

import (
	"reflect"
	"strings"
	"time"
)

// shownFields lists, by type, the fields of the park's answers that a tenant gets. A field or a type that is added to
// the API stays empty for tenants until it is listed here, by somebody who has checked that it says nothing about others.
var shownFields = map[string]string{ //nolint:gosec // names of fields, not credentials
	"api.APIToken":            "APITokenInfo Token URL Change",
	"api.APITokenInfo":        "ID Name Role CreatedAt ExpiresAt Tenant",
	"api.AccessLoss":          "Node Client User Offline Disconnected Publish Subscribe",
	"api.Acl":                 "Subject Rules",
	"api.AclAnswer":           "Allowed Subject Rule Reason Warning ReasonCodes WarningCode Partial Request Receive",
	"api.AclDecision":         "Allowed Subject Rule",
	"api.AclPreview":          "After Users Affected Losses Unasked Warned Owner",
	"api.AppliedRule":         "Subject Allow Action Filter Topics Skipped",
	"api.CACerts":             "PEM DevicePEM NeedsPassword Warned",
	"api.Cert":                "Serial Subject Kind NotBefore NotAfter Revoked Untrusted",
	"api.Change":              "Index NotApplied Warned NotFound GeneratedPassword",
	"api.Code":                "ID Secret Group Prefix Uses Used ExpiresAt Tenant",
	"api.ConnectionTotals":    "MessagesIn MessagesOut BytesIn BytesOut DroppedIn DroppedOut",
	"api.DelayedCleared":      "Change Cancelled",
	"api.DelayedMessage":      "Position Due Topic Payload Size QoS Retain Publisher User Overdue",
	"api.DelayedPublished":    "Change Published Skipped",
	"api.Device":              "Client State User Address Node Protocol FirstSeen LastSeen Approximate ConnectedAt Disconnect Connections Reconnects Flapping NoRecord Internal Session Tenant Overdue Asleep Description CertExpires CertDue",
	"api.DeviceAccess":        "User Account Rules TotalRules Certificates",
	"api.DeviceCounts":        "Online Offline Flapping NeverConnected Overdue Asleep Internal",
	"api.DeviceEvent":         "At Kind Text Reason Detail Peer Protocol Resumed ConnectedAt LastSeen TakenOverBy Filters More",
	"api.DevicePage":          "Items Next Total Counts NoRecords",
	"api.DeviceSession":       "Subscriptions Expiry Ends Queue Connection",
	"api.DeviceSummary":       "Device Session Bans NoRecords Refusal Unasked",
	"api.Disconnect":          "At Reason Text",
	"api.IssuedCert":          "Cert CertPEM KeyPEM CAPEM Warned",
	"api.Kicked":              "Node NotFound",
	"api.ListedCert":          "Cert State Renewed InUse Due PresentedBy",
	"api.MessageProperties":   "ContentType ResponseTopic CorrelationData UserProperties",
	"api.Origin":              "Source Roles Rules CheckedAt Refusal",
	"api.Page":                "Items Next Total",
	"api.Peer":                "User Address Node",
	"api.PublishReport":       "Position Matched Connected Queued Dropped Recipients Unreachable Receipts TenantOnly",
	"api.Published":           "Index Matched NotFound NotApplied Position",
	"api.Queue":               "Queued QueuedBytes More Oldest Full Expired",
	"api.QueuedMessage":       "Position At Topic QoS Publisher Expires Size Payload",
	"api.Quota":               "MessageRate ByteRate Connections Subscriptions PacketSize Inflight TopicLevels",
	"api.Receipt":             "Offset Position Time Topic Publisher QoS Answer Reason Detail At MaybeSent User Node ReasonCode Retained Member OfflineSince OfflineReason",
	"api.ReceiptCounts":       "Yes No Queued Sent Unknown",
	"api.ReceiptPage":         "Items Next Counts Gap EmptyReason EmptyDetail",
	"api.Recipient":           "Client Shortened Shared State Reason Node QoS",
	"api.RecordedMessage":     "Time Offset Gap GapReason Topic Payload QoS Retain Publisher User ContentType ResponseTopic CorrelationData UserProperties",
	"api.RecordedPage":        "Items Next Follow Gap GapReason",
	"api.Reply":               "Topic Payload Text QoS Publisher Properties",
	"api.RequestResult":       "Outcome Reply Report MayStillArrive",
	"api.RetainedCleared":     "Change Cleared",
	"api.RetainedMessage":     "Topic Payload QoS Publisher At Expires Stamp ExpiresAt",
	"api.RoleUsage":           "Name Users Rules",
	"api.Session":             "Client User Node Address Protocol Subscriptions Expiry Queue",
	"api.SessionDetail":       "SessionState Subs SubsUnknown Inflight Sending Receiving WillTopic WillDelay Filters SinceMS ExpiresAt",
	"api.SessionPurged":       "Change Purged More JobsKept",
	"api.SessionState":        "Session State Since Ends Waiting",
	"api.SessionSubscription": "Filter QoS NoLocal RetainAsPublished ID Cursor",
	"api.SessionsEnded":       "Change Ended Messages Kept",
	"api.ShownProperties":     "MessageProperties Incomplete",
	"api.TailEvent":           "Topic Payload Size QoS Retain Publisher At Missed Expiry Properties",
	"api.Tenant":              "Name Prefix State Created Version Quotas Used Delayed DelayedLimit QueueUnknown Throttled",
	"api.TenantAmounts":       "Connections Sessions Users RetainedBytes QueueBytes",
	"api.TenantQuotas":        "TenantAmounts MessageRate ByteRate",
	"api.Timeline":            "Items Next Gap",
	"api.Traffic":             "Known Listener InFlight Incoming Queued QueuedLen Behind KeepAlive Quiet Totals",
	"api.UsageRow":            "Tenant Period MessagesIn MessagesOut BytesIn BytesOut PeakConnections PeakSessions PeakRetainedBytes PeakQueueBytes",
	"api.UsageStatement":      "Month Items Warnings",
	"api.User":                "Name Disabled HasPassword Scram Roles Quota Expires LastConnect Origin Tenant Description",
	"api.UserDetail":          "User Version Owner",
	"api.UserImportResult":    "Change Added Changed Unchanged Skipped Users",
	"api.UserOutcome":         "Name Action Differs Reason Coded",
	"api.UserProperty":        "Name Value",
	"api.RetainedCount":       "Count Bytes Examples",
	"api.Warned":              "Warnings WarningCodes",
	"fault.Coded":             "Code Args",
	"problems.Entry":          "Kind Reason What Remedy Client User Source Detail Topic Code Count Lately First Since Last",
	"problems.List":           "Items Total Missing",
	"problems.Missing":        "Node Why",
	"problems.Problem":        "Node Entry",
}

// typeName returns the key of a struct in shownFields, which for a generic type has no arguments.
func typeName(t reflect.Type) string {
	name, _, _ := strings.Cut(t.String(), "[")
	return name
}

// chosenFields returns a copy of an answer that has only the fields in shownFields.
func chosenFields[A any](answer A) (shown A) {
	copyChosen(reflect.ValueOf(&shown).Elem(), reflect.ValueOf(answer))
	return shown
}

// copyChosen fills to, which is zero, from a value of the same type.
func copyChosen(to, from reflect.Value) {
	switch t := from.Type(); {
	case from.IsZero():
	case !hasFields(t):
		to.Set(from)
	case t.Kind() == reflect.Struct:
		for name := range strings.FieldsSeq(shownFields[typeName(t)]) {
			copyChosen(to.FieldByName(name), from.FieldByName(name))
		}
	case t.Kind() == reflect.Pointer:
		to.Set(reflect.New(t.Elem()))
		copyChosen(to.Elem(), from.Elem())
	case t.Kind() == reflect.Slice:
		to.Set(reflect.MakeSlice(t, from.Len(), from.Len()))
		for i := range from.Len() {
			copyChosen(to.Index(i), from.Index(i))
		}
	}
}

// hasFields reports whether a value of type t can contain a struct other than a time. copyChosen leaves a map or an
// interface of that kind empty.
func hasFields(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return hasFields(t.Elem())
	case reflect.Struct, reflect.Interface:
		return t != reflect.TypeFor[time.Time]()
	default:
		return false
	}
}
