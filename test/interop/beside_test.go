//go:build linux

package interop

import (
	"fmt"
	"sync"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestBrokers asks all brokers at once what they can answer while nothing fails.
func TestBrokers(t *testing.T) {
	t.Parallel()
	scripts, err := readScripts()
	setup.Must(t, err)
	var all []*broker
	for _, name := range names {
		all = append(all, start(t, name))
	}
	for i, s := range scripts {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			wrong := make([]error, len(all))
			var wg sync.WaitGroup
			for n, b := range all {
				wg.Go(func() {
					for turn := 0; turn < s.times && wrong[n] == nil; turn++ {
						wrong[n] = s.run(b, fmt.Sprintf("c%dt%d", i, turn))
					}
				})
			}
			wg.Wait()
			judge(t, wrong)
		})
	}
	for name, ask := range map[string]func(t *testing.T, b *broker) error{"a bridge of Mosquitto": bridge, "mosquitto_rr asks": request} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var wrong []error
			for _, b := range all {
				wrong = append(wrong, ask(t, b))
			}
			judge(t, wrong)
		})
	}
}

// judge fails a case for what went wrong at a broker, in the order of names.
func judge(t *testing.T, wrong []error) {
	t.Helper()
	for i, err := range wrong {
		switch {
		case err == nil:
		case i > 0 && wrong[0] != nil && err.Error() == wrong[0].Error():
			t.Logf("%s: the same", names[i])
		default:
			t.Errorf("%s: %v", names[i], err)
		}
	}
}
