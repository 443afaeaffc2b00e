package node

import (
	"encoding/json"
	"testing"

	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/fsm"
)

// The first request has exactly the fields that release 0.4.0 accepts.
func TestTakeoverHasOnlyTheFieldsOfItsLevel(t *testing.T) {
	request := broker.Takeover{Client: "pump", Epoch: 7, User: "device", CleanStart: true}
	for level, want := range map[uint32]string{
		fsm.LevelV040: `{"client":"pump","epoch":7,"user":"device"}`,
		fsm.LevelV050: `{"client":"pump","epoch":7,"user":"device","clean_start":true}`,
	} {
		if got, err := json.Marshal(takeoverForLevel(request, level)); err != nil || string(got) != want {
			t.Errorf("at level %d the request is %s (%v), want %s", level, got, err, want)
		}
	}
}
