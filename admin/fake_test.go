package admin

import (
	"bytes"
	"context"
	"reflect"
	"slices"
	"sync"

	"github.com/mqcluster/mqcluster/api"
)

// fake is a node that remembers what it was asked and answers err where one
// is set.
type fake struct {
	mu    sync.Mutex
	calls []any
	err   error
	wait  chan struct{} // Status waits for it, if there is one
}

func (f *fake) record(call any) (api.Change, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.calls = append(f.calls, call)
	if f.err != nil {
		return api.Change{}, f.err
	}
	return api.Change{Index: uint64(len(f.calls)), NotApplied: []string{}}, nil
}

func (f *fake) operations() api.Operations {
	return api.Operations{
		Cluster:    api.Cluster{Status: f.Status, Leave: f.Leave, Drain: f.Drain, Balance: f.Balance},
		Clients:    api.Clients{SessionPage: f.SessionPage, EndSession: f.EndSession},
		Management: api.Management{FindUsers: f.FindUsers},
		Security: api.Security{
			AddUser: f.AddUser, SetUser: f.SetUser, RemoveUser: f.RemoveUser, ImportUsers: f.ImportUsers,
			SetAcl: f.SetAcl, ListAcls: f.ListAcls, ExplainAcl: f.ExplainAcl,
			CreateToken: f.CreateToken, ListTokens: f.ListTokens, RevokeToken: f.RevokeToken,
			IssueCert: f.IssueCert, ListCerts: f.ListCerts, RevokeCert: f.RevokeCert, CA: f.CA,
		},
	}
}

// filled adds what o lacks: operations that answer with nothing, or a list of one nothing.
func filled(o api.Operations) api.Operations {
	for operation := range o.All() {
		f := operation.Func
		if !f.IsNil() {
			continue
		}
		f.Set(reflect.MakeFunc(f.Type(), func([]reflect.Value) (out []reflect.Value) {
			for t := range f.Type().Outs() {
				v := reflect.New(t).Elem()
				if t.Kind() == reflect.Slice {
					v.Set(reflect.MakeSlice(t, 1, 1))
				}
				out = append(out, v)
			}
			return out
		}))
	}
	return o
}

func (f *fake) Status(ctx context.Context) (api.Status, error) {
	if f.wait != nil {
		select {
		case <-f.wait:
		case <-ctx.Done():
			return api.Status{}, ctx.Err()
		}
	}
	return api.Status{Node: "a", Quorum: true, Readiness: api.Readiness{Lease: true, CaughtUp: true, Serving: true}}, f.err
}
func (f *fake) Leave(_ context.Context, r api.LeaveRequest) (api.Change, error) { return f.record(r) }
func (f *fake) Balance(context.Context) ([]api.Share, error) {
	return []api.Share{{Node: "a", Clients: 30, Share: 20, Sent: 10}, {Node: "b", Out: true}}, nil
}

func (f *fake) Drain(_ context.Context, r api.DrainRequest) (api.DrainResult, error) {
	_, err := f.record(r)
	return api.DrainResult{Sent: 3}, err
}
func (f *fake) CreateToken(_ context.Context, r api.TokenRequest) (api.Token, error) {
	c, err := f.record(r)
	return api.Token{Token: "MQ1.x.y", Change: c}, err
}
func (f *fake) ListTokens(context.Context) ([]api.TokenInfo, error) {
	return []api.TokenInfo{{ID: "t"}}, f.err
}
func (f *fake) RevokeToken(_ context.Context, id string) (api.Change, error) { return f.record(id) }

func (f *fake) AddUser(_ context.Context, r api.UserAdd) (api.Change, error) {
	r.Password = append([]byte(nil), r.Password...) // the handler wipes its own
	return f.record(r)
}

func (f *fake) SetUser(_ context.Context, r api.UserSet) (api.Change, error) {
	r.Password = append([]byte(nil), r.Password...)
	return f.record(r)
}
func (f *fake) RemoveUser(_ context.Context, name string) (api.Change, error) { return f.record(name) }
func (f *fake) ImportUsers(_ context.Context, r api.UserImport) (api.UserImportResult, error) {
	r.Users = slices.Clone(r.Users)
	for i := range r.Users {
		r.Users[i].Password = bytes.Clone(r.Users[i].Password) // the handler wipes its own
	}
	c, err := f.record(r)
	return api.UserImportResult{Change: c, Added: len(r.Users)}, err
}
func (f *fake) FindUsers(_ context.Context, q api.UserQuery) ([]api.User, error) {
	return []api.User{{Name: q.Role}}, f.err
}
func (f *fake) SetAcl(_ context.Context, r api.Acl) (api.Change, error) { return f.record(r) }
func (f *fake) ListAcls(context.Context) ([]api.Acl, error) {
	return []api.Acl{{Subject: "*"}}, f.err
}
func (f *fake) ExplainAcl(_ context.Context, q api.AclQuestion) (api.AclAnswer, error) {
	return api.AclAnswer{Allowed: true, Rule: q.Topic}, f.err
}
func (f *fake) IssueCert(_ context.Context, r api.CertRequest) (api.IssuedCert, error) {
	_, err := f.record(r)
	return api.IssuedCert{KeyPEM: []byte("key")}, err
}
func (f *fake) ListCerts(context.Context) ([]api.Cert, error) { return nil, f.err }
func (f *fake) RevokeCert(_ context.Context, serial string) (api.Change, error) {
	return f.record(serial)
}
func (f *fake) CA(context.Context) (api.CACerts, error) { return api.CACerts{PEM: []byte("ca")}, f.err }
func (f *fake) SessionPage(_ context.Context, q api.SessionQuery) (api.Page[api.SessionState], error) {
	return api.Page[api.SessionState]{Items: []api.SessionState{{Client: q.Search}}}, f.err
}
func (f *fake) EndSession(_ context.Context, client string) (api.Change, error) {
	return f.record(client)
}

// fakeHealth answers what it holds.
type fakeHealth struct {
	ready api.Readiness
}

func (h *fakeHealth) Ready() api.Readiness { return h.ready }

// noLogins is an Authenticator that offers no method of login.
type noLogins struct{ Authenticator }

func (noLogins) LoginMethods() api.LoginMethods { return api.LoginMethods{} }
