package alarms

import (
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

func TestNewSilence(t *testing.T) {
	now, records := time.Unix(1000, 0), fsm.Alarms{{Id: 7, Kind: "clients_refused", Reason: "password"}}
	got, err := newSilence(api.SilenceRequest{Alarm: "7", For: time.Minute}, records, now)
	if err != nil || got.Kind != "clients_refused" || got.About != "password" || got.Until != 1_060_000 {
		t.Errorf("got %v, %v", got, err)
	}
	device := api.SilenceSelector{Device: "bench"}
	if got, err := newSilence(api.SilenceRequest{SilenceSelector: device}, records, now); err != nil || got.Until != 0 {
		t.Errorf("got %v, %v", got, err)
	}
	for name, r := range map[string]api.SilenceRequest{
		"no end":           {},
		"negative":         {For: -time.Hour},
		"too long":         {For: 2 * maxSilenceDuration},
		"unknown alarm":    {For: time.Hour, Alarm: "8"},
		"unknown kind":     {For: time.Hour, SilenceSelector: api.SilenceSelector{Kind: "node-down"}},
		"alarm and device": {For: time.Hour, Alarm: "7", SilenceSelector: device},
		"device and node":  {For: time.Hour, SilenceSelector: api.SilenceSelector{Device: "bench", Node: "a"}},
	} {
		if _, err := newSilence(r, records, now); err == nil {
			t.Errorf("%s: it is accepted", name)
		}
	}
}

func TestUpdateWebhook(t *testing.T) {
	old := &logpb.AlarmWebhook{Format: "wecom", Language: "zh", MinLevel: "notice", Host: "192.0.2.1", Sealed: []byte("sealed")}
	got, err := updateWebhook(old, api.AlarmWebhookRequest{MinLevel: "warning"})
	if err != nil || got.Format != "wecom" || got.Language != "zh" || got.MinLevel != "warning" || got.Host != old.Host || string(got.Sealed) != "sealed" {
		t.Errorf("got %v, %v", got, err)
	}
	got, err = updateWebhook(nil, api.AlarmWebhookRequest{URL: "https://me:secret@192.0.2.2:8443/hook?key=secret"})
	if err != nil || got.Host != "192.0.2.2:8443" || got.Format != "json" {
		t.Errorf("got %v, %v", got, err)
	}
	for _, r := range []api.AlarmWebhookRequest{
		{}, {URL: "192.0.2.2/hook"}, {URL: "https://192.0.2.2/\nsecret"}, {URL: "https://192.0.2.2", Format: "mail"},
		{URL: "https://192.0.2.2", Secret: "SEC", Format: "slack"}, {URL: "https://192.0.2.2", Language: "de"},
	} {
		if _, err := updateWebhook(nil, r); err == nil {
			t.Errorf("%+v is accepted", r)
		}
	}
}
