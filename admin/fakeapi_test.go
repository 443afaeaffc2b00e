package admin

import (
	"context"
	"crypto/x509"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// fakeCluster answers what the resources ask.
type fakeCluster struct {
	mu        sync.Mutex
	published []api.Message
	retained  map[string]api.Message
	pageBytes int // what the last page of retained messages might have, of 1 MiB
}

func (f *fakeCluster) Overview(context.Context) (api.Overview, error) {
	return api.Overview{
		Status: api.Status{Alarms: []api.Alarm{{Level: api.AlarmWarning, Kind: "few_voters", Text: "one node votes"}}, Node: "a", Leader: "a", Quorum: true, Members: []api.Member{{Node: "a", Up: true, Role: api.RoleLeader}}},
		At:     time.Unix(1, 0),
		Nodes:  []api.NodeReport{{Member: api.Member{Node: "a", Ready: true}, CertUntil: time.Unix(2, 0)}},
	}, nil
}

func (f *fakeCluster) History(context.Context) (api.History, error) {
	return api.History{Step: 2000, Nodes: []api.NodeHistory{{Node: "a", Samples: []api.Sample{{Age: 1, In: 2}}}}}, nil
}

func (f *fakeCluster) plan(node string) api.DrainPlan {
	return api.DrainPlan{Node: node, Others: []api.ClientsOf{{Node: "b", Clients: 3}}, Warnings: []string{}}
}
func (f *fakeCluster) PlanDrain(_ context.Context, node string) (api.DrainPlan, error) {
	return f.plan(node), nil
}
func (f *fakeCluster) BeginDrain(_ context.Context, how api.DrainHow) (api.DrainPlan, error) {
	return f.plan(how.Node), nil
}
func (f *fakeCluster) EndDrain(_ context.Context, end api.DrainEnd) (api.DrainPlan, error) {
	return f.plan(end.Node), nil
}
func (f *fakeCluster) Routes(context.Context, api.RouteQuery) (api.Page[api.Route], error) {
	return api.Page[api.Route]{Items: []api.Route{{Filter: "a/#", Nodes: []string{"a"}}}}, nil
}
func (f *fakeCluster) Connections(context.Context, api.ConnectionQuery) (api.Page[api.Connection], error) {
	return api.Page[api.Connection]{Items: []api.Connection{{Client: "c", Traffic: api.Traffic{Known: true}}}, Next: "c"}, nil
}
func (f *fakeCluster) SessionPage(context.Context, api.SessionQuery) (api.Page[api.SessionState], error) {
	return api.Page[api.SessionState]{Items: []api.SessionState{{Session: api.Session{Client: "c"}, State: api.SessionAway}}}, nil
}

// subscribeDelay is how long WatchClients takes to reach the other nodes, and then until its first event.
const subscribeDelay = 300 * time.Millisecond

func (f *fakeCluster) WatchClients(ctx context.Context, _ api.None, yield func(api.ClientEvent) error) error {
	time.Sleep(subscribeDelay)
	api.Listening(ctx)
	time.Sleep(subscribeDelay)
	if err := yield(api.ClientEvent{Kind: api.ClientConnected, Client: "c", Node: "a"}); err != nil {
		return err
	}
	<-ctx.Done()
	return nil
}

func (f *fakeCluster) Publish(_ context.Context, m api.Message) (api.Published, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.published = append(f.published, m)
	if m.Retain {
		if f.retained == nil {
			f.retained = map[string]api.Message{}
		}
		if len(m.Payload) == 0 {
			delete(f.retained, m.Topic)
		} else {
			f.retained[m.Topic] = m
		}
	}
	return api.Published{Index: uint64(len(f.published)), Matched: true}, nil
}

func (f *fakeCluster) count() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.published)
}

func (f *fakeCluster) Retained(ctx context.Context, _ api.RetainedQuery) (api.Page[api.RetainedMessage], error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.pageBytes = api.PageBytes(ctx, 1<<20)
	return api.Page[api.RetainedMessage]{Items: []api.RetainedMessage{{Topic: "t", Payload: []byte("x")}}}, nil
}
func (f *fakeCluster) RetainedAt(_ context.Context, topic string) (api.RetainedMessage, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	m, ok := f.retained[topic]
	if !ok {
		return api.RetainedMessage{}, fault.Errorf(fault.NotFound, "topic retains nothing")
	}
	return api.RetainedMessage{Topic: topic, Payload: m.Payload, QoS: m.QoS}, nil
}
func (f *fakeCluster) Tail(ctx context.Context, q api.TailQuery, yield func(api.TailEvent) error) error {
	if err := yield(api.TailEvent{Topic: q.Filter, Payload: []byte("x"), Size: 1}); err != nil {
		return err
	}
	<-ctx.Done()
	return nil
}
func (f *fakeCluster) Topics(_ context.Context, q api.TopicQuery) (api.TopicList, error) {
	return api.TopicList{Under: q.Under, Items: []api.Topic{{Level: "a", Topic: "a", Rate: 1.5}}}, nil
}

// fakeTokens knows tokens, and users by the serials of their certificates.
type fakeTokens struct {
	mu  sync.Mutex
	all map[string]APITokenRecord
	// certs are the roles by common name.
	certs map[string]api.Role
}

// add makes a token.
func (f *fakeTokens) add(name string, role api.Role) (text, id string) {
	text, id, hash := api.NewAPIToken()
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.all == nil {
		f.all = map[string]APITokenRecord{}
	}
	f.all[id] = APITokenRecord{Name: name, Role: role, Hash: hash}
	return text, id
}

func (f *fakeTokens) drop(id string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.all, id)
}

func (f *fakeTokens) APIToken(id string) (APITokenRecord, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	t, ok := f.all[id]
	return t, ok
}

func (f *fakeTokens) CertUser(leaf *x509.Certificate) (string, api.Role, error) {
	name := leaf.Subject.CommonName
	role := f.certs[name]
	if role == "" {
		return "", "", fault.Errorf(fault.Denied, "%s", "user "+name+" has no role here")
	}
	return name, role, nil
}

func (f *fakeTokens) CreateAPIToken(_ context.Context, r api.APITokenRequest) (api.APIToken, error) {
	text, id := f.add(r.Name, r.Role)
	return api.APIToken{APITokenInfo: api.APITokenInfo{ID: id, Name: r.Name, Role: r.Role}, Token: text, Change: api.Change{Index: 1, NotApplied: []string{}}}, nil
}

func (f *fakeTokens) ListAPITokens(context.Context) ([]api.APITokenInfo, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	out := []api.APITokenInfo{}
	for id, t := range f.all {
		out = append(out, api.APITokenInfo{ID: id, Name: t.Name, Role: t.Role})
	}
	return out, nil
}

func (f *fakeTokens) RemoveAPIToken(_ context.Context, id string) (api.Change, error) {
	if _, ok := f.APIToken(id); !ok {
		return api.Change{}, fault.As(fault.Conflict, fault.APITokenNotFound.New(id))
	}
	f.drop(id)
	return api.Change{Index: 1, NotApplied: []string{}}, nil
}

func (*fakeTokens) OwnerOfCaller(api.Principal) tenancy.Owner {
	return tenancy.OwnerNamed(tenancy.Park)
}
