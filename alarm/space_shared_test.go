package alarm

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/require"
)

func (w *world) putConnector(name, filter string) {
	w.mustPropose(&logpb.Item{Kind: &logpb.Item_ConnectorPut{ConnectorPut: &logpb.ConnectorPut{Name: name, Subscriptions: []*logpb.Subscription{{Filter: filter, Qos: 1}}}}})
}

// leaveInTurn leaves a session behind every hour. Each is given as its client ID and its filter.
func (w *world) leaveInTurn(sessions ...string) {
	for _, s := range sessions {
		client, filter, _ := strings.Cut(s, " ")
		w.leave(client, "dev", filter)
		time.Sleep(time.Hour) // advances synctest's clock
	}
}

func (w *world) publishMany(topic string, count int) {
	for range count {
		w.publish(topic)
	}
}

func TestSharedBacklogHasNoCulprit(t *testing.T) {
	const listSessions = "mqcluster session list --away-for 1h --sort bytes"
	for name, c := range map[string]struct {
		prepare func(w *world)
		says    string // without the times
		command string
	}{
		"one filter": {
			func(w *world) {
				w.leaveInTurn("tab1 plant/#", "tab2 plant/#", "tab3 plant/#", "be1 plant/#", "be2 plant/#")
			},
			"is shared by 5 queues: session tab1; session tab2; session tab3; and 2 more.", listSessions,
		},
		"two filters": {
			func(w *world) { w.leaveInTurn("tab plant/#", "be plant/+", "other store/#"); w.publish("store/x") },
			"is shared by 2 queues: session tab; session be.", listSessions,
		},
		"two hold a half each": {
			func(w *world) { w.leaveInTurn("tab plant/#", "x plant/x", "y plant/y"); w.publishMany("plant/y", 20) },
			"is shared by 3 queues: session tab; session x; session y.", listSessions,
		},
		"a connector": {
			func(w *world) { w.leaveInTurn("tab plant/#"); w.putConnector("db", "plant/#") },
			"is shared by 2 queues: session tab; connector db.", listSessions + ", mqcluster connector list",
		},
		"a group and a connector": {
			func(w *world) { w.leaveInTurn("w1 $share/pool/plant/#"); w.putConnector("db", "plant/#") },
			"is shared by 2 queues: share group pool; connector db.", "mqcluster connector list, mqcluster share list",
		},
		"a backend among many": {
			func(w *world) {
				for i := range 40 {
					w.leave(fmt.Sprintf("r%02d", i), "app", "plant/#")
				}
				w.leaveInTurn("unused nothing", "be plant/#")
			},
			"is shared by 41 queues: session r00; session r01; session r02; and 38 more.", listSessions,
		},

		"equal backlogs of different messages": {
			func(w *world) { w.leaveInTurn("a plant/#", "b store/#"); w.publishMany("store/x", 20) },
			"is that of session a.", "mqcluster session end a",
		},
		"another holds a few": {
			func(w *world) { w.leaveInTurn("a plant/#", "b plant/y"); w.publishMany("plant/y", 5) },
			"is that of session a.", "mqcluster session end a",
		},
		"another has left much later": {
			func(w *world) { w.leaveInTurn("a plant/#"); w.publishMany("plant/x", 60); w.leaveInTurn("b plant/#") },
			"is that of session a.", "mqcluster session end a",
		},
		"two filters of one session": {
			func(w *world) { w.leaveInTurn("a plant/#", "a plant/+") },
			"is that of session a.", "mqcluster session end a",
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				c.prepare(w)
				w.publishMany("plant/x", 20)
				short, err := new(SpaceWatch).Poll(countedStore{w.store}, time.Now())
				require.NoError(t, err)
				var f Inputs
				reported, err := json.Marshal(FleetCount{Space: short}) // The other nodes get it in this form.
				require.NoError(t, errors.Join(err, json.Unmarshal(reported, &f.Fleet)))
				a := spaceAlarms(f)[0]
				text := regexp.MustCompile(`, offline since \S+Z`).ReplaceAllString(a.Text, "")
				if !strings.Contains(text, c.says) || !strings.HasSuffix(text, "("+c.command+").") || strings.Count(text, "(mqcluster") != 1 ||
					!strings.HasSuffix(a.TextZH, "（"+strings.ReplaceAll(c.command, ", ", "、")+"）。") || strings.Contains(a.TextZH, "%!") {
					t.Errorf("got %s\n%s", a.Text, a.TextZH)
				}
				if _, remedy := DescribeBacklog(short[0].Queue); !strings.HasSuffix(a.Text, remedy) {
					t.Errorf("doctor says %s", remedy)
				}
			})
		})
	}
}

func TestOnlyQueuesInTheSameSpaceShareABacklog(t *testing.T) {
	inWorld(t, func(w *world) {
		const topic = "tenants/acme/t"
		w.mustPropose(&logpb.Item{Kind: &logpb.Item_TenantPut{TenantPut: &logpb.TenantPut{Name: "acme", Prefix: "tenants/acme/"}}})
		w.putConnector("db", topic)
		w.leaveInTurn("$tenant/acme/erp " + topic)
		w.publishMany(topic, 3)
		check := func(id fsm.QueueID, space QueueSpace, want string) {
			t.Helper()
			queues, err := w.store.LargestQueues(true)
			require.NoError(t, err)
			got := "no such queue"
			for _, q := range queues {
				if b := findSharedBacklog(&q, space); q.ID == id && b != nil {
					got = strings.Join(b.Commands, ", ")
				} else if q.ID == id {
					got = ""
				}
			}
			if got != want {
				t.Errorf("%+v in %+v: got %q, want %q", id, space, got, want)
			}
		}
		const listSessions = "mqcluster session list --tenant acme --away-for 1h --sort bytes"
		db, erp := fsm.QueueID{Connector: "db"}, fsm.QueueID{Tenant: "acme", Session: "$tenant/acme/erp"}
		check(db, QueueSpace{}, listSessions+", mqcluster connector list")
		check(db, QueueSpace{Protected: true}, "")
		check(erp, QueueSpace{Tenant: "acme"}, "")
		w.leaveInTurn("$tenant/acme/mes " + topic)
		w.publishMany(topic, 20)
		check(erp, QueueSpace{Tenant: "acme"}, listSessions)
	})
}
