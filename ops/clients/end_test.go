package clients

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/opstest"
	"github.com/mqcluster/mqcluster/test/support/require"
)

func offlineSession(client, user, filter string) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_SessionPut{SessionPut: &logpb.SessionPut{
		Client: client, User: user, Expiry: session.Never, Subscriptions: []*logpb.Subscription{{Filter: filter, Qos: 1}},
	}}}
}

func TestEndSessionsInBatches(t *testing.T) {
	const many = 2*maxEndedSessions + 1
	n := opstest.NewNode(t)
	svc := &Service{Store: n.Store, Cluster: n.Cluster, Changes: n.Changes}
	n.Publish("other", 1, time.Now().Add(-2*time.Hour))
	for i := range many {
		n.MustPropose(offlineSession(fmt.Sprintf("app-%04d", i), "app", "plant/#"))
	}
	n.MustPropose(offlineSession("meter", "meter", "plant/#"))
	n.Publish("plant/a", 2, time.Now())
	n.MustPropose(offlineSession("app-recent", "app", "plant/#"))

	q := api.SessionSelection{User: "app", AwayFor: "1h", DryRun: true}
	if got, err := svc.EndSessions(t.Context(), q); err != nil || got.Ended != many || got.Messages != 2*many || got.Kept != 1 {
		t.Fatalf("the dry run: %+v, %v", got, err)
	}
	if page, err := svc.SessionPage(t.Context(), api.SessionQuery{User: "app", AwayFor: "1h", Limit: 1}); err != nil || *page.Total != many {
		t.Fatalf("the list after the dry run: %+v, %v", page, err)
	}

	proposals := 0
	n.BeforePropose = func() error {
		if proposals++; proposals == 2 { // The sessions are selected by now.
			n.MustPropose(&logpb.Item{Kind: &logpb.Item_Claim{Claim: &logpb.Claim{Client: "app-0300", User: "app", Expiry: 60}}})
		}
		return nil
	}
	q.DryRun = false
	asked := &api.Asked{Detail: q.AuditDetail()}
	got, err := svc.EndSessions(api.WithAsked(t.Context(), asked), q)
	if err != nil || got.Ended != many-1 || got.Kept != 2 || asked.Detail != "offline for 1h: 512 sessions, 1024 queued messages" {
		t.Errorf("got %+v, %v, with the audit detail %q", got, err, asked.Detail)
	}
	if left := n.Store.Counts().Sessions; left != 3 || proposals != 5 {
		t.Errorf("%d sessions are left after %d proposals, want 3 after 5", left, proposals)
	}
}

func TestEndSessionsExplainsMistakes(t *testing.T) {
	n := opstest.NewNode(t)
	svc := &Service{Store: n.Store, Cluster: n.Cluster, Changes: n.Changes}
	n.MustPropose(offlineSession("kept", "app", "plant/#"))
	n.MustPropose(&logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: "idle", Create: true}}})
	for q, want := range map[api.SessionSelection]fault.Kind{
		{}: fault.Invalid, {AwayFor: "soon"}: fault.Invalid, {AwayFor: "-1h"}: fault.Invalid, {User: "ap"}: fault.NotFound,
		{User: "idle"}: "", {User: "app", AwayFor: "1h"}: "",
	} {
		if got, err := svc.EndSessions(t.Context(), q); fault.KindOf(err) != want || want == "" && err != nil || got.Ended != 0 {
			t.Errorf("%+v: %+v, %v; want the error kind %q", q, got, err, want)
		}
	}
}

func TestInternalSessionsAreHiddenAndKept(t *testing.T) {
	n := opstest.NewNode(t)
	svc := &Service{Store: n.Store, Cluster: n.Cluster, Changes: n.Changes}
	n.MustPropose(&logpb.Item{Kind: &logpb.Item_ConnectorPut{ConnectorPut: &logpb.ConnectorPut{Name: "sink"}}})
	n.MustPropose(&logpb.Item{Kind: &logpb.Item_Claim{Claim: &logpb.Claim{Client: fsm.ImportClientPrefix + "a"}}})
	n.MustPropose(offlineSession("worker", "", "$share/g/jobs"))
	n.Publish("jobs", 1, time.Now())
	page, err := svc.SessionPage(t.Context(), api.SessionQuery{Limit: 10})
	if counted := svc.Counts(svc.InternalSessions()).ClientSessions; err != nil || len(page.Items) != 1 || *page.Total != 1 || counted != 1 {
		t.Errorf("the list is %+v (%v), and %d sessions are counted", page, err, counted)
	}
	for _, client := range []string{fsm.ConnectorClient("sink"), fsm.RefusedClient("sink"), fsm.ImportClientPrefix + "a", "\x00$share/g/jobs"} {
		if _, err := svc.EndSession(t.Context(), client); fault.KindOf(err) != fault.Conflict || n.Store.Session(client) == nil {
			t.Errorf("ending %q: %v", client, err)
		}
	}
}

func TestInterruptedEndIsAudited(t *testing.T) {
	n := opstest.NewNode(t)
	svc := &Service{Store: n.Store, Cluster: n.Cluster, Changes: n.Changes}
	for i := range maxEndedSessions + 1 {
		n.MustPropose(offlineSession(fmt.Sprint("app-", i), "app", "plant/#"))
	}
	n.BeforePropose = func() error {
		if n.Store.Counts().Sessions > 1 {
			return nil
		}
		n.BeforePropose = nil
		return fault.OutcomeUnknown.New()
	}
	asked := &api.Asked{Actor: "root", Operation: "session/end"}
	ctx := api.WithAsked(t.Context(), asked)
	_, err := svc.EndSessions(ctx, api.SessionSelection{User: "app"})
	if fault.KindOf(err) != fault.Unavailable {
		t.Fatalf("got %v, want the error of the second batch", err)
	}
	n.Changes.Audited(ctx, asked, err)
	records, err := n.Changes.ListAudit(t.Context(), api.AuditQuery{Operation: "session/end"})
	if err != nil || len(records) != 1 || records[0].Detail != "256 sessions, 0 queued messages" || records[0].Refused == "" {
		t.Errorf("the audit log has %+v: %v", records, err)
	}
}

func TestEndNamesTheShareGroupsThatEnd(t *testing.T) {
	n := opstest.NewNode(t)
	svc := &Service{Store: n.Store, Cluster: n.Cluster, Changes: n.Changes}
	for client, group := range map[string]string{"a": "busy", "b": "busy", "c": "idle", "d": "mixed", "e": "returns"} {
		n.MustPropose(offlineSession(client, "app", "$share/"+group+"/"+group))
	}
	n.MustPropose(offlineSession("f", "other", "$share/mixed/mixed"))
	n.MustPropose(offlineSession("g", "other", "$share/mixed/mixed"))
	n.Publish("busy", 40, time.Now())
	n.Publish("mixed", 3, time.Now())
	check := func(step string, got api.Change, err error, want ...error) {
		t.Helper()
		if err != nil || !slices.Equal(got.Warnings, fault.Texts(want)) {
			t.Errorf("%s: %q, %v; want %q", step, got.Warnings, err, want)
		}
	}
	busy, idle := fault.ShareEnds.New("$share/busy/busy", 40, "busy"), fault.ShareEnds.New("$share/idle/idle", 0, "idle")

	got, err := svc.EndSessions(t.Context(), api.SessionSelection{User: "app", DryRun: true})
	check("the dry run", got.Change, err, busy, idle, fault.ShareEnds.New("$share/returns/returns", 0, "returns"))

	proposals := 0
	n.BeforePropose = func() error {
		if proposals++; proposals == 2 { // The sessions are selected by now.
			n.MustPropose(&logpb.Item{Kind: &logpb.Item_Claim{Claim: &logpb.Claim{Client: "e", User: "app", Expiry: 60}}})
		}
		return nil
	}
	got, err = svc.EndSessions(t.Context(), api.SessionSelection{User: "app"})
	check("the real run", got.Change, err, busy, idle)
	if g, err := n.Store.ShareGroup("$share/busy/busy"); err != nil || g.Refused != 40 {
		t.Errorf("the ended group is %+v: %v", g, err)
	}

	change, err := svc.EndSession(t.Context(), "f")
	check("one of two members", change, err)
	change, err = svc.EndSession(t.Context(), "g")
	check("the last member", change, err, fault.ShareEnds.New("$share/mixed/mixed", 3, "mixed"))
}

func TestShareWarningGivesTheFullNameOfATenantsGroup(t *testing.T) {
	const stored = "$share/$acme:tg/tenants/acme/jobs"
	n := opstest.NewNode(t)
	svc := &Service{Store: n.Store, Cluster: n.Cluster, Changes: n.Changes}
	n.MustPropose(&logpb.Item{Kind: &logpb.Item_TenantPut{TenantPut: &logpb.TenantPut{Name: "acme", Prefix: "tenants/acme/"}}})
	n.MustPropose(offlineSession("$tenant/acme/w", "app", stored))
	for tenant, filter := range map[string]string{"": stored, "acme": "$share/tg/jobs"} {
		got, err := svc.EndSessions(api.WithTenant(t.Context(), tenant), api.SessionSelection{User: "app", DryRun: true})
		if want := fault.ShareEnds.New(filter, 0, "'$acme:tg'").Error(); err != nil || !slices.Equal(got.Warnings, []string{want}) {
			t.Errorf("for tenant %q: %q, %v; want %q", tenant, got.Warnings, err, want)
		}
	}
}

func TestShareWarningsAreLimited(t *testing.T) {
	n := opstest.NewNode(t)
	svc := &Service{Store: n.Store, Cluster: n.Cluster, Changes: n.Changes}
	for i := range maxShareWarnings + 2 {
		n.MustPropose(offlineSession(fmt.Sprint("app-", i), "app", fmt.Sprintf("$share/g%d/jobs", i)))
	}
	n.Publish("jobs", 3, time.Now())
	got, err := svc.EndSessions(t.Context(), api.SessionSelection{User: "app"})
	if err != nil || len(got.Warnings) != maxShareWarnings+1 || got.Warnings[maxShareWarnings] != fault.MoreSharesEnd.New(2, 6).Error() {
		t.Errorf("got %q, %v", got.Warnings, err)
	}
}

// A job whose QoS 2 delivery has begun goes to no other worker [MQTT-4.8.2-5], so it is not set aside either.
func TestEndCountsBegunQoS2JobsAsDeleted(t *testing.T) {
	const filter = "$share/g/jobs"
	sent, received := &logpb.Out{State: uint32(session.OutSent)}, &logpb.Out{State: uint32(session.OutReceived)}
	for name, c := range map[string]struct {
		states            []*logpb.Out // of the first jobs that the worker holds
		hasOtherMember    bool
		deleted, setAside int
	}{
		"the last member":    {states: slices.Repeat([]*logpb.Out{sent}, 10), deleted: 10, setAside: 15},
		"one of two members": {states: slices.Repeat([]*logpb.Out{sent}, 10), deleted: 10, hasOtherMember: true},
		"after PUBREC":       {states: []*logpb.Out{sent, received, sent}, deleted: 2, setAside: 22},
		"skipped":            {states: []*logpb.Out{{State: sent.State, Skipped: true}, sent}, deleted: 2, setAside: 23},
		"skipped at QoS 1":   {states: []*logpb.Out{{State: sent.State, Skipped: true, Qos1: true}}, setAside: 25},
	} {
		t.Run(name, func(t *testing.T) {
			n := opstest.NewNode(t)
			svc := &Service{Store: n.Store, Cluster: n.Cluster, Changes: n.Changes}
			n.MustPropose(&logpb.Item{Kind: &logpb.Item_Claim{Claim: &logpb.Claim{Client: "w1", User: "app", Expiry: session.Never, Window: 10}}})
			epoch := n.Store.Session("w1").Epoch
			n.MustPropose(&logpb.Item{Kind: &logpb.Item_Subscribe{Subscribe: &logpb.Subscribe{
				Client: "w1", Epoch: epoch, Subscriptions: []*logpb.Subscription{{Filter: filter, Qos: 2}},
			}}})
			for range 25 {
				n.MustPropose(&logpb.Item{Kind: &logpb.Item_AdminPublish{AdminPublish: &logpb.AdminPublish{Topic: "jobs", Qos: 2}}})
			}
			view := n.Store.View()
			held, err := view.Queue(nil, "w1", 0, len(c.states))
			require.NoError(t, errors.Join(err, view.Close()))
			outbound := &logpb.Outbound{Client: "w1", Epoch: epoch}
			for i, o := range c.states {
				mark := &logpb.Out{Pos: uint64(held[i].Pos), PacketId: uint32(i + 1), State: o.State, Skipped: o.Skipped, Qos1: o.Qos1}
				outbound.Marks = append(outbound.Marks, mark)
			}
			n.MustPropose(&logpb.Item{Kind: &logpb.Item_Outbound{Outbound: outbound}})
			n.MustPropose(&logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{Client: "w1", Epoch: epoch}}})
			warnings := []error{fault.ShareEnds.New(filter, c.setAside, "g")}
			if c.hasOtherMember {
				n.MustPropose(offlineSession("w2", "other", filter))
				warnings = nil
			}
			for _, dryRun := range []bool{true, false} {
				asked := new(api.Asked)
				got, err := svc.EndSessions(api.WithAsked(t.Context(), asked), api.SessionSelection{User: "app", DryRun: dryRun})
				if err != nil || got.Messages != c.deleted || !slices.Equal(got.Warnings, fault.Texts(warnings)) ||
					asked.Detail != fmt.Sprintf("1 session, %d queued messages", c.deleted) {
					t.Errorf("dry run %t: %+v, %v, with the audit detail %q", dryRun, got, err, asked.Detail)
				}
			}
			if g, err := n.Store.ShareGroup(filter); err != nil || int(g.Refused) != c.setAside {
				t.Errorf("the group is %+v: %v", g, err)
			}
		})
	}
}
