//go:build linux

package access

import (
	"cmp"
	"maps"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// ownedObjects names one object of each kind that a tenant or the park has. The client IDs, the subject and the topic
// are the same for all owners, and the contents have the owner's marker.
type ownedObjects struct {
	n              *harness.Node
	tenant, marker string

	user, offline, online, subject, topic string
	serial, code, token, position         string
	connection                            *harness.Client
}

func newOwnedObjects(n *harness.Node, tenant, marker string) *ownedObjects {
	o := &ownedObjects{
		n: n, tenant: tenant, marker: marker,
		user: cmp.Or(tenant, "park") + ".m1", offline: "d1", online: "d2", subject: "role:meters", topic: "data/kept",
	}
	n.SetRules(tenant, o.subject, "allow both "+marker)
	n.SetRules(tenant, "role:"+marker, "allow both #")
	n.PutUser(tenant, o.markedUser(), marker)
	n.TenantCertificate(tenant, o.markedUser())
	for _, add := range []func(){o.addCertificate, o.addOffline, o.addOnline, o.addCode, o.addToken, o.addDelayed, o.addRetained} {
		add()
	}
	return o
}

func (o *ownedObjects) markedUser() string { return cmp.Or(o.tenant, "park") + "." + o.marker }

func (o *ownedObjects) addUser()  { o.n.PutUser(o.tenant, o.user, o.marker) }
func (o *ownedObjects) addToken() { o.token = o.n.TenantToken(o.tenant, o.marker).ID }

func (o *ownedObjects) addCertificate() {
	o.addUser()
	_, o.serial = o.n.TenantCertificate(o.tenant, o.user)
}

func (o *ownedObjects) addOffline() {
	o.n.LeaveSubscribed(o.tenant, o.n.As(o.markedUser()), o.offline, "data/#")
}

func (o *ownedObjects) addOnline() {
	o.connection = o.n.As(o.markedUser()).Must(o.n.T, rawmqtt.Connect{ClientID: o.online, CleanStart: true})
}

func (o *ownedObjects) addCode() {
	code, err := o.n.AdminOf(o.tenant).CreateCode(inprocess.Context(o.n.T), api.CodeRequest{Group: o.marker, Uses: 1, TTL: time.Hour, Lifetime: time.Hour})
	o.n.Cluster.Must(err)
	o.code = code.ID
}

func (o *ownedObjects) publish(topic string, retain bool) api.Published {
	published, err := o.n.AdminOf(o.tenant).Publish(inprocess.Context(o.n.T), api.Message{Topic: topic, Text: o.marker, QoS: 1, Retain: retain})
	o.n.Cluster.Must(err)
	return published
}

func (o *ownedObjects) addDelayed()  { o.position = o.publish("$delayed/3600/"+o.topic, false).Position }
func (o *ownedObjects) addRetained() { o.publish(o.topic, true) }

// aged returns a function that adds an object which a deletion by age selects.
func aged(add func()) func() {
	return func() {
		add()
		time.Sleep(20 * time.Millisecond) // The least age that such a request may name is 1ms.
	}
}

// storedNames returns the objects of a tenant as the park names them.
func (o *ownedObjects) storedNames() *ownedObjects {
	stored := *o
	stored.offline, stored.online = "$tenant/"+o.tenant+"/"+o.offline, "$tenant/"+o.tenant+"/"+o.online
	stored.subject, stored.topic = o.tenant+"/"+o.subject, "tenants/"+o.tenant+"/"+o.topic
	return &stored
}

// tenantCall is a valid request of an operation that is open to tenants.
type tenantCall struct {
	request any
	shows   string // a part of the response to the owner
	prepare func() // creates the object that the operation changes
}

// calls has every operation that is open to tenants, by its field in api.Operations. All others must be refused.
func (o *ownedObjects) calls() map[string]tenantCall {
	all := o.accessCalls()
	maps.Copy(all, o.trafficCalls())
	return all
}

func (o *ownedObjects) accessCalls() map[string]tenantCall {
	none, rules := api.None{}, []string{"allow both changed"}
	change := api.UserSet{Name: o.user, Roles: &[]string{"changed"}}
	edit := api.AclEdit{Subject: o.subject, Before: []string{}, After: rules}
	clearRules := func() {
		o.n.Cluster.Succeeds(o.n.AdminOf(o.tenant).ClearAcl(inprocess.Context(o.n.T), api.Acl{Subject: o.subject}))
	}
	return map[string]tenantCall{
		"TenantSummary":   {request: o.tenant, shows: o.tenant},
		"TenantUsage":     {request: api.UsageQuery{Tenant: o.tenant}, shows: o.tenant},
		"AddUser":         {request: api.UserAdd{Name: o.user + "-new"}},
		"SetUser":         {request: change, prepare: o.addUser},
		"PutUser":         {request: change},
		"RemoveUser":      {request: o.user, prepare: o.addUser},
		"FindUsers":       {request: api.UserQuery{Tenant: o.tenant}, shows: o.marker},
		"ShowUser":        {request: o.user, shows: o.marker},
		"ListRoles":       {request: none, shows: o.marker},
		"AddAcl":          {request: api.Acl{Subject: o.subject, Rules: rules}, prepare: clearRules},
		"SetAcl":          {request: api.Acl{Subject: o.subject, Rules: rules}},
		"ClearAcl":        {request: api.Acl{Subject: o.subject}},
		"EditAcl":         {request: edit, prepare: clearRules},
		"PreviewAcl":      {request: api.AclEdit{Subject: "user:" + o.user, After: rules}, shows: "affected"},
		"ListAcls":        {request: none, shows: o.marker},
		"ExplainAcl":      {request: api.AclQuestion{User: o.user, Client: o.online, Action: "publish", Topic: o.topic}, shows: o.marker},
		"CA":              {request: none, shows: "CERTIFICATE"},
		"IssueCert":       {request: api.CertRequest{Name: o.user}, shows: o.user, prepare: o.addUser},
		"ListCerts":       {request: none, shows: o.marker},
		"FindCerts":       {request: api.CertQuery{}, shows: o.marker},
		"RevokeCert":      {request: o.serial, prepare: o.addCertificate},
		"RevokeUserCerts": {request: o.user, prepare: o.addCertificate},
		"CreateCode":      {request: api.CodeRequest{Group: "new", Prefix: o.user, Uses: 1, TTL: time.Hour, Lifetime: time.Hour}},
		"ListCodes":       {request: none, shows: o.marker},
		"RevokeToken":     {request: o.code},
		"CreateAPIToken":  {request: api.APITokenRequest{Name: "new", Role: api.RoleAdmin}, shows: o.tenant},
		"ListAPITokens":   {request: none, shows: o.marker},
		"RemoveAPIToken":  {request: o.token},
	}
}

func (o *ownedObjects) trafficCalls() map[string]tenantCall {
	message := api.Message{Topic: o.topic, Text: "changed", QoS: 1}
	return map[string]tenantCall{
		"ListDevices":      {request: api.DeviceQuery{Tenant: o.tenant}, shows: o.marker},
		"CountDevices":     {request: api.None{}, shows: `"online":1,`},
		"ShowDevice":       {request: o.offline, shows: o.marker},
		"DeviceSummary":    {request: o.offline, shows: o.marker},
		"DeviceAccess":     {request: o.offline, shows: o.marker},
		"DeviceTimeline":   {request: api.TimelineQuery{Client: o.offline}, shows: o.marker},
		"ForgetDevice":     {request: o.offline, prepare: o.addOffline},
		"SessionPage":      {request: api.SessionQuery{}, shows: o.marker},
		"ShowSession":      {request: o.offline, shows: o.marker},
		"KickClient":       {request: o.online, prepare: o.addOnline},
		"EndSession":       {request: o.offline, prepare: o.addOffline},
		"EndSessions":      {request: api.SessionSelection{AwayFor: "1ms"}, shows: `"ended":1`, prepare: aged(o.addOffline)},
		"PurgeSession":     {request: o.offline, prepare: o.addOffline},
		"QueuedMessages":   {request: api.QueueQuery{Client: o.offline}, shows: o.marker},
		"Receipts":         {request: api.ReceiptQuery{Client: o.offline}, shows: o.topic},
		"Publish":          {request: message},
		"PublishReport":    {request: message, shows: `"d1"`, prepare: o.addOffline},
		"Request":          {request: api.DeviceRequest{Message: message, ReplyTopic: "reply", Wait: 100}, shows: "timeout"},
		"Tail":             {request: api.TailQuery{Filter: "#"}, shows: `"live"`},
		"RecordedMessages": {request: api.RecordedQuery{Filter: "#"}, shows: o.marker},
		"CountRetained":    {request: api.RetainedCountQuery{Filter: "#"}, shows: `"examples":["data/`},
		"Retained":         {request: api.RetainedQuery{}, shows: o.marker},
		"RetainedAt":       {request: o.topic, shows: o.marker},
		"PutRetained":      {request: message},
		"DeleteRetained":   {request: o.topic, prepare: o.addRetained},
		"ClearRetained":    {request: o.topic, prepare: o.addRetained},
		"ClearOldRetained": {request: api.OldRetained{Filter: o.topic, OlderThan: "1ms"}, shows: `"cleared":1`, prepare: aged(o.addRetained)},
		"ListDelayed":      {request: api.DelayedQuery{}, shows: o.marker},
		"ClearOverdue":     {request: "#"},
		"PublishOverdue":   {request: "#"},
		"ClearDelayed":     {request: "none/#"},
		"Problems":         {request: emptyRequest(new(api.Operations).Problems)},
		"CancelDelayed":    {request: o.position},
	}
}

// emptyRequest returns the zero request of an operation whose type is internal to the product.
func emptyRequest[Q, A any](api.Do[Q, A]) (q Q) { return q }
