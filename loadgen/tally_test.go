package loadgen

import (
	"math/rand/v2"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/seed"
)

func TestHistogramQuantiles(t *testing.T) {
	var h, half histogram
	for _, i := range rand.New(rand.NewPCG(seed.Get(t), 0)).Perm(100_000) {
		if i%2 == 0 {
			half.add(int64(i) * 1000)
		} else {
			h.add(int64(i) * 1000)
		}
	}
	h.merge(&half)
	for _, q := range []float64{.5, .9, .99, .999} {
		got, want := float64(h.quantile(q)), q*1e8
		if got < want*.99 || got > want*1.035 {
			t.Errorf("quantile %v is %v, want %v", q, got, want)
		}
	}
	if h.quantile(1) != 99_999_000 || h.max != 99_999_000 || h.n != 100_000 {
		t.Errorf("max %d of %d", h.max, h.n)
	}
	if q := (&histogram{}).quantiles(); q != nil {
		t.Errorf("quantiles of nothing: %v", q)
	}
}

func TestBucketsAreOrdered(t *testing.T) {
	for ns := int64(0); ns < 1<<44; ns = ns*9/8 + 1 {
		i := bucketOf(ns)
		if i < numBuckets-1 && (bucketMax(i) < ns || i > 0 && bucketMax(i-1) >= ns) {
			t.Fatalf("%d is in bucket %d, which ends at %d", ns, i, bucketMax(i))
		}
	}
}
