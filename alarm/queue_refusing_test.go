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
		checkRefusingQueues(func(level, _, _, format string, args ...any) { got, text = level, say(format, args...).en }, full)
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
	got, text := "", ""
	checkRefusingQueues(func(level, _, _, format string, args ...any) { got, text = level, say(format, args...).en },
		fsm.FullQueues{"$tenant/acme/$connect/db": "acme"})
	if got != api.AlarmCritical || !strings.Contains(text, "for tenant acme") || strings.Contains(text, "$tenant") {
		t.Errorf("%s: %s", got, text)
	}
}
