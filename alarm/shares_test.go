package alarm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/api"
)

func TestEndedShareGroupsRaiseOneAlarm(t *testing.T) {
	overview := new(api.Overview)
	overview.Quorum = true
	all := slices.DeleteFunc(evaluate(overview, Inputs{ShareEnded: []string{"run-1", "run-2"}}), func(a api.Alarm) bool { return a.Kind != shareRefused })
	if len(all) != 1 || !strings.Contains(all[0].Text, "2 share groups") || !strings.Contains(all[0].Text, "--retry") {
		t.Errorf("the alarms are %+v", all)
	}
}

func TestRefusedMessagesOfShareGroupsRaiseFewAlarms(t *testing.T) {
	refused := map[string]int{"billing": 2}
	for i := range 100 {
		refused[fmt.Sprint("x", i)] = 1
	}
	overview := new(api.Overview)
	overview.Quorum = true
	all := slices.DeleteFunc(evaluate(overview, Inputs{ShareRefused: refused}), func(a api.Alarm) bool { return a.Kind != shareRefused })
	if len(all) != 20 || all[0].About != "billing" || !strings.Contains(all[0].Text, "2 messages") {
		t.Errorf("the alarms are %+v", all)
	}
}
