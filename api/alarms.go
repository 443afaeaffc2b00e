package api

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// Alarms has the operations on alarms.
type Alarms struct {
	ListAlarms   Ask[AlarmList]                   `rest:"GET /v1/alarms" does:"List the active alarms, worst first, the silences, and the nodes that have an alarm webhook."`
	AlarmHistory Do[AlarmQuery, Page[Alarm]]      `rest:"GET /v1/alarms/history" does:"List the recorded alarms, active and ended, newest first."`
	AckAlarm     Do[AlarmAckRequest, Change]      `rest:"POST /v1/alarms/{id}/ack" audit:"alarm/ack" role:"operator" defaults:"" does:"Acknowledge an active alarm."`
	UnackAlarm   Do[string, Change]               `rest:"DELETE /v1/alarms/{id}/ack" audit:"alarm/unack" role:"operator" does:"Withdraw the acknowledgement of an active alarm."`
	Runbook      Do[RunbookQuery, RunbookSection] `rest:"GET /v1/runbook/{name}" does:"Get the section of the runbook that says what to do about an alarm."`
	// A failed call is reported in the response, and is not an error.
	TestAlarm Ask[AlarmTest] `rest:"POST /v1/alarms/test" audit:"alarm/test" role:"operator" does:"Publish a test alarm, and have every node that has an alarm webhook call it."`

	// It replaces a silence that selects the same alarms.
	SilenceAlarms Do[SilenceRequest, SilenceChange] `rest:"POST /v1/silences" audit:"alarm/silence" role:"operator" does:"Silence alarms for a time, or leave a device out of them."`
	RemoveSilence Do[string, Change]                `rest:"DELETE /v1/silences/{id}" audit:"alarm/unsilence" role:"operator" does:"End a silence."`
	// The nodes then ignore the webhooks in their configuration files, except for the CA and the proxy.
	SetAlarmWebhook    Do[AlarmWebhookRequest, Change] `rest:"PUT /v1/alarms/webhook" audit:"alarm/webhook/set" does:"Set the alarm webhook of the cluster, or update the fields that the request contains."`
	RemoveAlarmWebhook Ask[Change]                     `rest:"DELETE /v1/alarms/webhook" audit:"alarm/webhook/remove" does:"Remove the alarm webhook of the cluster."`
}

// The levels of an Alarm.
const (
	AlarmCritical = "critical" // clients are affected, or are about to be
	AlarmWarning  = "warning"  // something needs attention
	AlarmNotice   = "notice"   // an operator caused the condition on purpose
)

// AlarmRank orders levels by severity, from 0 for a notice.
func AlarmRank(level string) int {
	switch level {
	case AlarmCritical:
		return 2
	case AlarmWarning:
		return 1
	}
	return 0
}

// Alarm is a condition that needs an operator's attention.
type Alarm struct {
	ID    string `json:"id,omitempty"`   // identifies the alarm; absent until the cluster has recorded it
	Level string `json:"level"`          // one of: critical, warning or notice
	Kind  string `json:"kind"`           // a code for the condition, such as devices_offline
	Node  string `json:"node,omitempty"` // the node that the alarm concerns, if any
	// The connector, authentication backend, backup job, listener, role or history that it concerns, if any.
	About     string    `json:"about,omitempty"`
	Title     string    `json:"title,omitempty"`      // a short title in English
	Text      string    `json:"text"`                 // the cause and the remedy in English
	TitleZH   string    `json:"title_zh,omitempty"`   // the title in Simplified Chinese
	TextZH    string    `json:"text_zh,omitempty"`    // the text in Simplified Chinese
	Symptom   string    `json:"symptom,omitempty"`    // for an alarm that names clients or topics: the text without the remedy
	SymptomZH string    `json:"symptom_zh,omitempty"` // the same in Simplified Chinese
	Reason    string    `json:"reason,omitempty"`     // for an alarm about clients: their reason in /v1/problems
	Since     time.Time `json:"since,omitzero"`       // when the alarm began, if that is known
	Ended     time.Time `json:"ended,omitzero"`       // when it ended; absent while it is active

	Runbook   string `json:"runbook_url,omitempty"`    // the URL of the section of the runbook that says what to do
	RunbookZH string `json:"runbook_url_zh,omitempty"` // the same section of the runbook in Simplified Chinese

	Count   int       `json:"count,omitempty"`   // for an alarm about devices, clients, certificates or topics: how many are affected
	Devices []string  `json:"devices,omitempty"` // for an alarm about devices: some of their client IDs, at most 10
	Topics  []string  `json:"topics,omitempty"`  // for topics_silent: the topics that fell silent last, at most 10
	Latest  time.Time `json:"latest,omitzero"`   // when the last of those devices or topics was last heard of
	// For devices_offline, while its cause is observed: how long a device of the role may be offline.
	After time.Duration `json:"after_ns,omitempty"`

	Acknowledged *AlarmAck `json:"acknowledged,omitempty"` // absent unless somebody has acknowledged it
	// The cause is not observed at present, but the alarm has not ended yet.
	Clearing bool `json:"clearing,omitempty"`
	// A silence selects the alarm, so it is not started and does not escalate.
	Silenced bool `json:"silenced,omitempty"`

	// Queues has the client IDs, and for share groups the filters, of the queues that the text names. It serves to find CausedBy.
	Queues []string `json:"-"`

	CausedBy string `json:"caused_by,omitempty"` // the kind of the active alarm that is its probable cause
	// Its place, from 1, in a list of the active alarms in which each cause is followed by its effects.
	Order int `json:"order,omitempty"`
}

// CausesFirst returns the active alarms in their Order.
func CausesFirst(all []Alarm) []Alarm {
	return slices.SortedStableFunc(slices.Values(all), func(a, b Alarm) int { return a.Order - b.Order })
}

// AlarmAck says who has taken responsibility for an alarm.
type AlarmAck struct {
	By   string    `json:"by"`             // who acknowledged it, as in the audit log
	At   time.Time `json:"at"`             // when it was acknowledged
	Note string    `json:"note,omitempty"` // the note for colleagues, if any
}

// AlarmList is the active alarms and where they are sent.
type AlarmList struct {
	Items    []Alarm        `json:"items"`    // the active alarms, worst first
	Webhooks []AlarmWebhook `json:"webhooks"` // one for each reachable node that has an alarm webhook
	// Always true: alarms have an ID and a history.
	Recorded bool `json:"recorded"`

	Silences       []Silence       `json:"silences,omitempty"`        // the silences that have not ended, oldest first
	ClusterWebhook *ClusterWebhook `json:"cluster_webhook,omitempty"` // the webhook that is set for the whole cluster, if any
}

// SilenceSelector selects the alarms that match all fields that are set. Without any, it selects all alarms.
type SilenceSelector struct {
	Kind string `json:"kind,omitempty"` // the kind of the alarms, such as node_down
	Node string `json:"node,omitempty"` // the node that they concern
	// Their about or reason, such as the name of a connector or a role.
	About string `json:"about,omitempty"`
	// Instead of the other fields: a client ID that does not count towards any alarm.
	Device string `json:"device,omitempty"`
}

// String describes the selected alarms.
func (s SilenceSelector) String() string {
	if s.Device != "" {
		return "device " + s.Device
	}
	text := cmp.Or(s.Kind, "all alarms")
	if s.About != "" {
		text += " about " + s.About
	}
	if s.Node != "" {
		text += " of node " + s.Node
	}
	return text
}

// Silence keeps alarms from being started, escalated and sent.
type Silence struct {
	ID string `json:"id"` // identifies the silence
	SilenceSelector
	Since time.Time `json:"since"`          // when it was set
	Until time.Time `json:"until,omitzero"` // when it ends; absent if it lasts until it is removed
	By    string    `json:"by"`             // who set it, as in the audit log
	Note  string    `json:"note,omitempty"` // the note for colleagues, if any
	// The ID of the alarm from which it was made. It then ends early if that trouble spreads or gets worse.
	Alarm string `json:"alarm,omitempty"`
}

// SilenceRequest sets a silence.
type SilenceRequest struct {
	SilenceSelector
	Alarm string `json:"alarm,omitempty"` // instead of the fields that select alarms: the ID of an alarm to take them from
	// How long the silence lasts, at most a year. Only for a device can it be 0, which means until it is removed.
	For  time.Duration `json:"for_ns,omitempty"`
	Note string        `json:"note,omitempty"` // a note for colleagues, at most 500 characters
}

// AuditSubject implements AuditSubjecter.
func (r SilenceRequest) AuditSubject() string {
	if r.Alarm != "" {
		return "alarm " + r.Alarm
	}
	return r.String()
}

// AuditDetail implements AuditDetailer.
func (r SilenceRequest) AuditDetail() string {
	if r.For == 0 {
		return r.Note
	}
	return strings.TrimSuffix(r.For.String()+": "+r.Note, ": ")
}

// SilenceChange is a silence that has been set.
type SilenceChange struct {
	Change
	Silence Silence `json:"silence"` // the silence as it is stored
}

// ClusterWebhook is the alarm webhook that all nodes call.
type ClusterWebhook struct {
	Host     string `json:"host"`      // the host of its URL; the rest is secret
	Format   string `json:"format"`    // one of: json, slack, teams, dingtalk, wecom or feishu
	Language string `json:"language"`  // the language of chat messages, one of: en or zh
	MinLevel string `json:"min_level"` // the lowest level that is sent, one of: critical, warning or notice
}

// AlarmWebhookRequest sets the cluster's alarm webhook. An omitted field keeps its value, or has its default.
type AlarmWebhookRequest struct {
	URL string `json:"url,omitempty"` // required for a new webhook; it also replaces the secret
	// With url: the signing secret of the robot, for the formats dingtalk and feishu.
	Secret   string `json:"secret,omitempty"`
	Format   string `json:"format,omitempty"`    // one of: json (the default), slack, teams, dingtalk, wecom or feishu
	Language string `json:"language,omitempty"`  // the language of chat messages, one of: en (the default) or zh
	MinLevel string `json:"min_level,omitempty"` // the lowest level to send, one of: critical, warning or notice (the default)
}

// AlarmWebhook is the alarm webhook of one node.
type AlarmWebhook struct {
	Node   string `json:"node"`
	Format string `json:"format,omitempty"` // one of: json, slack, teams, dingtalk, wecom or feishu; absent if the node did not respond
	Error  string `json:"error,omitempty"`  // why the last call failed
}

// AlarmQuery asks for a page of recorded alarms.
type AlarmQuery struct {
	Search string `query:"q"`     // return only alarms whose kind, title or text contains this text, in either language
	Level  string `query:"level"` // the level to return, one of: critical, warning or notice
	// Return only alarms that were active at or after this time: an RFC 3339 time, a date, or a duration before now such
	// as 2h.
	Since  string `query:"since"`
	Cursor string `query:"cursor"`
	Limit  int    `query:"limit"`
}

// AlarmAckRequest acknowledges an alarm.
type AlarmAckRequest struct {
	ID   string `json:"id,omitempty" path:"id"` // the ID of the alarm
	Note string `json:"note,omitempty"`         // a note for colleagues, at most 500 characters
}

func (r AlarmAckRequest) AuditDetail() string { return r.Note }

// AlarmTest is the result of a test alarm.
type AlarmTest struct {
	Topic        string `json:"topic"`                   // the topic of the test alarm
	PublishError string `json:"publish_error,omitempty"` // why the test alarm was not published
	// One for each node that has an alarm webhook or did not respond.
	Webhooks []AlarmWebhook `json:"webhooks"`
}

// The events of an alarm.
const (
	AlarmStarted   = "started"
	AlarmEscalated = "escalated"
	AlarmEnded     = "ended"
	AlarmTested    = "test"
)

// AlarmEvent is the payload of a message under $alarms/, and an element of a webhook call.
type AlarmEvent struct {
	Event    string `json:"event"`              // one of: started, escalated, ended or test
	Cluster  string `json:"cluster"`            // the name of the cluster
	Key      string `json:"key"`                // the same for all events of an alarm, even one without an ID
	Revision uint32 `json:"revision,omitempty"` // increases with each recorded event of the alarm
	Direct   bool   `json:"direct,omitempty"`   // a node sent the event to the webhook without the Raft log
	Alarm
}
