package fsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

// grantOf is the answer of an HTTP backend that allows one topic.
func grantOf(topic string) *logpb.Origin {
	return &logpb.Origin{Source: auth.FromHTTP, Rules: RuleRecords([]auth.Rule{{Allow: true, Action: auth.Both, Filter: topic}})}
}

// meter returns the user meters as its backend has answered for a client ID.
func meter(s *Store, client string) auth.User {
	u, _ := s.Policy().User("meters")
	return s.Policy().AsClient(u, client)
}

// learnMeter applies an answer about one client of the user meters.
func (r *tape) learnMeter(client string, c *logpb.UserLearn) Result {
	c.Name, c.Client, c.Version = "meters", &client, meter(r.store, client).Version
	return r.admin("a", learnItem(c))
}

// goldenClientLogins has what levelV050 adds: clients' logins, a person's own password, and a tenant's removed user.
func goldenClientLogins(r *tape) {
	first := uint64(r.learnMeter("m1", &logpb.UserLearn{Add: "key", Origin: grantOf("m1")}).Pos)
	for _, client := range []string{"m2", "m3"} {
		r.learnMeter(client, &logpb.UserLearn{Add: "key", AddId: first, Origin: grantOf(client)})
	}
	r.learnMeter("m1", &logpb.UserLearn{Confirm: first, ExpiresAt: 1 << 41, Origin: grantOf("m1")})
	r.learnMeter("m2", &logpb.UserLearn{Drop: first, Origin: &logpb.Origin{Source: auth.FromHTTP}})
	r.mustApply(learnItem(&logpb.UserLearn{Name: "meters", Forget: []string{"m3"}}))
	r.mustApply(&logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: "dev1", Hash: new("chosen"), Own: true}}})
	r.mustApply(tenantUser("acme", "former"))
	r.mustApply(&logpb.Item{Kind: &logpb.Item_UserRemove{UserRemove: &logpb.UserRemove{Name: "former"}}})
}

// Each client has what the backend last answered for it, whatever it has answered for the others.
func TestClientLoginsAgainstModel(t *testing.T) {
	for seed := range seed.Cases(uint64(4)) {
		r, random := newTape(t), rand.New(rand.NewPCG(seed, 0))
		r.allow("*")                   // This removes its rules.
		topicOf := map[string]string{} // It is empty for a client whose password was refused.
		for range 200 {
			client, topic := fmt.Sprint("m", random.IntN(4)), fmt.Sprint("t", random.IntN(4))
			switch passwords, n := meter(r.store, client).ValidPasswords(), random.IntN(20); {
			case len(passwords) == 0:
				r.learnMeter(client, &logpb.UserLearn{Add: "key", AddId: 1, Origin: grantOf(topic)})
				topicOf[client] = topic
			case n == 0:
				r.mustApply(&logpb.Item{Kind: &logpb.Item_UserRemove{UserRemove: &logpb.UserRemove{Name: "meters"}}})
				clear(topicOf)
			case n < 4:
				r.mustApply(learnItem(&logpb.UserLearn{Name: "meters", Forget: []string{client}}))
				delete(topicOf, client)
			case n < 8:
				r.learnMeter(client, &logpb.UserLearn{Drop: 1, Origin: &logpb.Origin{Source: auth.FromHTTP}})
				topicOf[client] = ""
			default:
				r.learnMeter(client, &logpb.UserLearn{Confirm: 1, Origin: grantOf(topic)})
				topicOf[client] = topic
			}
			checkMeters(t, r.store, topicOf)
		}
		r.checkReplay(37)
		for s := range r.beforeAndAfterRestart {
			checkMeters(t, s, topicOf)
		}
	}
}

func checkMeters(t *testing.T, s *Store, topicOf map[string]string) {
	t.Helper()
	anyValid := false
	for _, client := range []string{"m0", "m1", "m2", "m3"} {
		want, stored := topicOf[client]
		anyValid = anyValid || want != ""
		if u := meter(s, client); u.PerClient != stored || (u.Hash != "") != (want != "") {
			t.Fatalf("%s is %+v, but the answers were %v", client, u, topicOf)
		}
		rights := s.Policy().RightsOf(auth.Who{User: "meters", ClientID: client})
		isWrong := func(topic string) bool { return rights.MayPublish(topic) != (topic == want) }
		if stored && slices.ContainsFunc([]string{"t0", "t1", "t2", "t3"}, isWrong) {
			t.Fatalf("%s has other permissions than %q", client, want)
		}
	}
	if u, _ := s.Policy().User("meters"); s.Policy().HasPassword(u) != anyValid {
		t.Fatalf("the user has a password: %t, but the answers were %v", !anyValid, topicOf)
	}
}

func TestPasswordOfAWholeUserPassesToItsClients(t *testing.T) {
	r := newTape(t)
	old := uint64(r.admin("a", learnItem(&logpb.UserLearn{Name: "meters", Add: "key", Origin: grantOf("all")})).Pos)
	version := meter(r.store, "m1").Version
	r.learnMeter("m1", &logpb.UserLearn{Confirm: old, Origin: grantOf("all")})
	if m1 := meter(r.store, "m1"); !m1.PerClient || !m1.StillAccepts(version, old) || meter(r.store, "m2").Hash != "key" {
		t.Errorf("after the same answer, m1 is %+v and m2 %+v", m1, meter(r.store, "m2"))
	}
	r.learnMeter("m2", &logpb.UserLearn{Confirm: old, Origin: grantOf("m2")})
	if m3 := meter(r.store, "m3"); m3.Hash != "" || m3.StillAccepts(version, old) || meter(r.store, "m1").Hash != "key" {
		t.Errorf("after another answer for m2, m3 is %+v and m1 %+v", m3, meter(r.store, "m1"))
	}
}

func TestRandomClientIDsLeaveOtherConnectionsAlone(t *testing.T) {
	r := newTape(t)
	r.learnMeter("first", &logpb.UserLearn{Add: "key", Origin: grantOf("all")})
	version := r.store.Policy().Version()
	r.learnMeter("second", &logpb.UserLearn{Add: "key", Origin: grantOf("all")})
	if r.store.Policy().Version() != version || meter(r.store, "second").Hash == "" {
		t.Error("the login is missing, or makes every client look up its permissions again")
	}
}
