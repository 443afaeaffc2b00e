package sink

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/internal/ratelimit"
)

// pacedTarget needs the given number of requests for each write.
type pacedTarget struct {
	rigTarget
	requests int
}

func (p pacedTarget) Write(ctx context.Context, batch []Message) error {
	for range p.requests {
		if err := p.feed.Pacer.Take(ctx); err != nil {
			return err
		}
	}
	return p.rigTarget.Write(ctx, batch)
}

func newPacedRig(t *testing.T, requests int) *rig {
	r := newRig(t, 10, takesGood)
	r.feed.Pacer, r.feed.Target = ratelimit.NewPacer(1, time.Minute), pacedTarget{rigTarget{r}, requests}
	r.run()
	return r
}

func TestBatchFillsWhileWaitingForTheRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, all := newPacedRig(t, 1), numbered("m", 25)
		defer r.cancel()
		for _, payload := range all {
			r.publish(payload)
		}
		for _, n := range []int{10, 20} {
			time.Sleep(65 * time.Second) // one interval
			r.want(all[:n], nil, n)
		}
		close(r.stop)
		if err := <-r.ended; !errors.Is(err, ErrStopped) {
			t.Fatal(err)
		}
		r.want(all[:20], nil, 20)
	})
}

func TestWaitingForTheRateIsNoTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newPacedRig(t, 5)
		defer r.cancel()
		r.publish("m")
		time.Sleep(10 * writeTimeout) // enough for all five requests
		r.want([]string{"m"}, nil, 1)
	})
}
