package alarm

import (
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
)

func TestRefusingQueuesAreNamed(t *testing.T) {
	for want, full := range map[string]fsm.FullQueues{
		"":                nil,
		api.AlarmWarning:  {"$share/$acme:g/jobs": "acme"},
		api.AlarmCritical: {"$share/$acme:g/jobs": "acme", "$connect/db": ""},
	} {
		got, text := "", ""
		for _, a := range refusingAlarms(full) {
			got, text = a.Level, a.Text
		}
		for name := range full {
			if !strings.Contains(text, name) {
				t.Errorf("%q does not name %s", text, name)
			}
		}
		if full != nil && !strings.HasSuffix(text, "(mqcluster share purge '$acme:g').") {
			t.Errorf("%q does not say how to purge the group", text)
		}
		if got != want {
			t.Errorf("%v: the level is %q, want %q", full, got, want)
		}
	}
}

func TestQueueOfTheParkThatRefusesOneTenantIsCritical(t *testing.T) {
	a := refusingAlarms(fsm.FullQueues{"$tenant/acme/$connect/db": "acme"})[0]
	got, text := a.Level, a.Text
	if got != api.AlarmCritical || !strings.Contains(text, "for tenant acme") || strings.Contains(text, "$tenant") {
		t.Errorf("%s: %s", got, text)
	}
}

func TestNoPurgeIsSuggestedBesideAnotherFullQueue(t *testing.T) {
	for _, other := range []string{"$connect/db", "$share/audit/jobs"} {
		a := refusingAlarms(fsm.FullQueues{"$share/pool/jobs": "", other: ""})[0]
		if strings.Contains(a.Text+a.TextZH, "purge") || !strings.Contains(a.Text, "frees no room") {
			t.Errorf("beside %s: %s", other, a.Text)
		}
	}
}
