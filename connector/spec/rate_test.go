package spec

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestRate(t *testing.T) {
	for _, file := range []string{
		"name: k\nfrom: [a]\nwebhook: {url: 'https://127.0.0.1/', rate: %s}",
		"name: k\nmqtt: {address: 'tcp://127.0.0.1', topics: [a], rate: %s}",
	} {
		for text, want := range map[string]time.Duration{"20": time.Second, "20/s": time.Second, "20/m": time.Minute, "20/h": time.Hour} {
			s, err := Parse(fmt.Appendf(nil, file, text))
			if err != nil {
				t.Fatal(err)
			}
			if count, period := s.Rate().Limit(); count != 20 || period != want {
				t.Errorf("%s is %d in %v", text, count, period)
			}
		}
		for _, text := range []string{"0", "0/s", "-1", "0.5", "1/", "/s", "20/min", "1/d", "1/5s", "1000000", "fast", "true"} {
			if _, err := Parse(fmt.Appendf(nil, file, text)); err == nil || !strings.Contains(err.Error(), "such as 100/s") {
				t.Errorf("%s: %v", text, err)
			}
		}
	}
}

func TestRateInTheWrongPlace(t *testing.T) {
	for _, text := range []string{"rate: 1/s", "postgres: {rate: 1/s}", "kafka: {rate: 1/s}"} {
		if _, err := Parse([]byte("name: k\nfrom: [a]\n" + text)); err == nil || !strings.Contains(err.Error(), "only bridges and webhooks") {
			t.Errorf("%s: %v", text, err)
		}
	}
	s := &Spec{Name: "move", MQTT: &MQTT{Rate: "1/s"}}
	if s.CheckMoveKeys("move") == nil || s.CheckMoveKeys("other") != nil {
		t.Error("only the connector of a migration must be refused a rate")
	}
}
