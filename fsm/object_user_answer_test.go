package fsm

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

// longAnswer is the answer of an HTTP backend that allows the topics below topic, in enough rules to be stored once.
func longAnswer(topic string) *logpb.Origin {
	var rules []auth.Rule
	for i := range 6 {
		rules = append(rules, auth.Rule{Allow: true, Action: auth.Both, Filter: fmt.Sprint(topic, "/", i)})
	}
	return &logpb.Origin{Source: auth.FromHTTP, Roles: []string{"meter"}, Rules: RuleRecords(rules)}
}

func addLogin(user, client string, answer *logpb.Origin) *logpb.Item {
	return learnItem(&logpb.UserLearn{Name: user, Client: &client, Add: "key", Origin: answer})
}

func forgetLogins(user string, clients ...string) *logpb.Item {
	return learnItem(&logpb.UserLearn{Name: user, Forget: clients})
}

// goldenAnswers has what levelV060 adds: answers that are stored once, and a session that passes to another user.
func goldenAnswers(r *tape) {
	for _, user := range []string{"app", "signed;1"} {
		r.mustApply(addLogin(user, "c1", longAnswer("shared")))
	}
	r.mustApply(forgetLogins("signed;1", "c1"))
	will := &logpb.Will{Topic: "shared/1", Bearer: &logpb.Bearer{IsAnswer: true, Rules: longAnswer("shared").Rules[1:2]}}
	for _, user := range []string{"signed;2", "signed;3"} {
		r.connect("a", &logpb.Claim{Client: "signer", User: user, Expiry: 60, OwnsClient: true, Will: will})
	}
}

// The rules of each answer that a login or a user has are on disk once, and those of no other.
func TestEqualAnswersAreStoredOnce(t *testing.T) {
	for seed := range seed.Cases(uint64(4)) {
		r, random := newTape(t), rand.New(rand.NewPCG(seed, 0))
		r.allow("*") // This removes its rules.
		topicOf := map[[2]string]string{}
		check := func(s *Store) {
			inUse := map[string]bool{}
			for login, topic := range topicOf {
				inUse[topic] = true
				if !s.Policy().RightsOf(auth.Who{User: login[0], ClientID: login[1]}).MayPublish(topic + "/5") {
					t.Fatalf("%v has lost the permission for %s", login, topic)
				}
			}
			for u := range s.Policy().EachUser {
				if u.Grant != nil {
					inUse[strings.TrimSuffix(u.Grant.Rules[0].Filter, "/0")] = true
				}
			}
			if got := strings.Count(everything(t, s), "/5\""); got != len(inUse) {
				t.Fatalf("%d answers are on disk, and %v are in use", got, inUse)
			}
		}
		for range 150 {
			user, client, topic := fmt.Sprint("u", random.IntN(3)), fmt.Sprint("c", random.IntN(3)), fmt.Sprint("t", random.IntN(5))
			switch n := random.IntN(20); {
			case n == 0:
				r.reopen()
			case n == 1 && r.store.User(user) != nil:
				r.mustApply(&logpb.Item{Kind: &logpb.Item_UserRemove{UserRemove: &logpb.UserRemove{Name: user}}})
				for i := range 3 {
					delete(topicOf, [2]string{user, fmt.Sprint("c", i)})
				}
			case n == 2 && r.store.User(user) != nil:
				r.mustApply(&logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: user, Description: &topic}}})
			case n < 10:
				r.mustApply(forgetLogins(user, client))
				delete(topicOf, [2]string{user, client})
			default:
				r.mustApply(addLogin(user, client, longAnswer(topic)))
				topicOf[[2]string{user, client}] = topic
			}
			check(r.store)
		}
		r.checkReplay(37)
	}
}

func TestUserGoesWithItsLastLogin(t *testing.T) {
	r := newTape(t)
	for _, user := range []string{"plain", "disabled", "certified", "two"} {
		r.mustApply(addLogin(user, "c1", longAnswer("t")))
	}
	r.mustApply(addLogin("two", "c2", longAnswer("t")))
	r.mustApply(&logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: "disabled", Disabled: new(true)}}})
	r.mustApply(&logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: "local"}}})
	r.putCert(&logpb.CertPut{Serial: "01", Subject: "certified", Kind: "client", NotAfter: 1 << 41}, false)
	for user, stays := range map[string]bool{"plain": false, "disabled": true, "certified": true, "two": true, "local": true} {
		if r.mustApply(forgetLogins(user, "c1")); (r.store.User(user) != nil) != stays {
			t.Errorf("the user %s stays: %t", user, !stays)
		}
	}
}

func TestStoredLoginsKnowTheirConnections(t *testing.T) {
	r := newTape(t)
	for _, client := range []string{"online", "offline", ""} {
		r.mustApply(addLogin("meters", client, longAnswer("t")))
	}
	for _, client := range []string{"online", auth.AssignedIDPrefix + strings.Repeat("A", 26)} {
		r.connect("a", &logpb.Claim{Client: client, User: "meters"})
	}
	all := r.store.StoredLogins()
	for _, l := range all {
		if len(all) != 3 || l.Connected != (l.Client != "offline") || !l.UserConnected || l.Answer == "" {
			t.Errorf("one of %d logins is %+v", len(all), l)
		}
	}
}

func TestClaimThatOwnsItsClientID(t *testing.T) {
	r := newTape(t)
	r.allow("*")                                              // This removes its rules.
	client := auth.AssignedIDPrefix + strings.Repeat("A", 26) // Such a connection is counted for its user.
	will := &logpb.Will{Topic: "t/1", Bearer: &logpb.Bearer{IsAnswer: true, Rules: longAnswer("t").Rules}}
	r.connect("a", &logpb.Claim{Client: client, User: "first", Expiry: 60, Will: will})
	if res, _ := r.connect("a", &logpb.Claim{Client: client, User: "second", Expiry: 60}); !errors.Is(res.Err, ErrForeignSession) {
		t.Errorf("an ordinary claim of another user gets %v", res.Err)
	}
	if res, _ := r.connect("a", &logpb.Claim{Client: client, User: "second", Expiry: 60, OwnsClient: true}); res.Err != nil || !res.Claim.Present {
		t.Errorf("the owner of the ID gets %+v", res)
	}
	if counts := r.store.state.devices.userConnections; len(counts) != 1 || counts["second"] != 1 {
		t.Errorf("the users have the connections %v", counts)
	}
}

func TestAnswersOfTheEarlierLevel(t *testing.T) {
	r := newSinkTape(t, levelV050)
	r.allow("*") // This removes its rules.
	for _, user := range []string{"app", "forgotten"} {
		r.mustApply(addLogin(user, "c1", longAnswer("t")))
	}
	if r.mustApply(forgetLogins("forgotten", "c1")); len(r.store.state.objects.answers) > 0 || r.store.User("forgotten") == nil {
		t.Error("the state differs from that of a node at this level")
	}
	r.upgrade()
	r.mustApply(addLogin("app", "c2", longAnswer("t")))
	r.mustApply(forgetLogins("app", "c2"))
	for s := range r.beforeAndAfterRestart {
		if !s.Policy().RightsOf(auth.Who{User: "app", ClientID: "c1"}).MayPublish("t/5") {
			t.Error("the login from before the upgrade has lost its permissions")
		}
	}
}
