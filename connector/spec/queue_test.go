package spec

import (
	"strings"
	"testing"
)

func TestQueueLimits(t *testing.T) {
	const file = "name: k\nfrom: [a]\nwebhook: {url: 'http://127.0.0.1:1'}\nqueue: "
	for text, want := range map[string][2]uint64{
		"{}": {}, "{max_messages: 500}": {500, 0}, "{max_bytes: 2 GiB}": {0, 2 << 30}, "{max_messages: '2', max_bytes: 4096}": {2, 4096},
	} {
		s, err := Parse([]byte(file + text))
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		if messages, bytes, _ := s.Queue.Limits(); [2]uint64{messages, bytes} != want {
			t.Errorf("%s: %d messages, %d bytes", text, messages, bytes)
		}
	}
	for _, text := range []string{"max_messages: 0", "max_messages: -1", "max_messages: 1e6", "max_bytes: 2G", "max_bytes: 1kB", "max_bytes: 100", "max_bytes: 99999999999TiB", "max_age: 1h"} {
		key, _, _ := strings.Cut(text, ":")
		if _, err := Parse([]byte(file + "{" + text + "}")); err == nil || !strings.Contains(err.Error(), key) {
			t.Errorf("%s: %v", text, err)
		}
	}
}
