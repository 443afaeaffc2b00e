package sim

import (
	"cmp"
	"fmt"
	"os"
	"reflect"
	"runtime"
	"slices"
	"strconv"
	"testing"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

// seeds returns the seeds of the schedules to play. See README.md for the variables that choose them.
func seeds(t *testing.T) (chosen []uint64) {
	firstText, countText := os.Getenv("SIM_SEED"), os.Getenv("SIM_SCHEDULES")
	if firstText == "" && countText == "" {
		if chosen = coveringSeeds(seed.Get(t)); testing.Short() {
			return chosen[:min(2, len(chosen))]
		}
		return chosen
	}
	if firstText == "" {
		firstText = fmt.Sprint(seed.Get(t))
	}
	first, errFirst := strconv.ParseUint(firstText, 10, 64)
	count, errCount := strconv.ParseUint(cmp.Or(countText, "1"), 10, 64)
	if errFirst != nil || errCount != nil || count == 0 {
		t.Fatalf("SIM_SEED is %q and SIM_SCHEDULES is %q: use a number for each, and at least one schedule", firstText, countText)
	}
	for i := range count {
		chosen = append(chosen, first+i)
	}
	return chosen
}

// coveringSeeds returns a few of the 1,000 seeds from first on, whose plans together have the features of all.
// It prefers plans that cost little, and returns the cheapest first.
func coveringSeeds(first uint64) (chosen []uint64) {
	uncovered, cost := map[uint64][]string{}, map[uint64]float64{}
	var candidates []uint64
	for i := range uint64(1000) {
		p := newPlan(first + i)
		candidates, uncovered[p.seed], cost[p.seed] = append(candidates, p.seed), p.features(), p.estimateCost()
	}
	gain := func(s uint64) float64 { return float64(len(uncovered[s])) / cost[s] }
	for {
		best := slices.MaxFunc(candidates, func(a, b uint64) int { return cmp.Compare(gain(a), gain(b)) })
		covered := slices.Clone(uncovered[best])
		if len(covered) == 0 {
			slices.SortFunc(chosen, func(a, b uint64) int { return cmp.Compare(cost[a], cost[b]) })
			return chosen
		}
		chosen = append(chosen, best)
		for s, features := range uncovered {
			uncovered[s] = slices.DeleteFunc(features, func(f string) bool { return slices.Contains(covered, f) })
		}
	}
}

// estimateCost returns a plan's load in small messages per second, with which its CPU time roughly grows.
func (p *plan) estimateCost() float64 {
	l := p.load
	cost := 20 * float64(len(l.subscribers)+len(l.writers)+len(l.readers)+len(l.bearers)+len(l.rivals)+len(l.devices))
	for _, pub := range l.publishers {
		cost += pub.Rate * (1 + float64(pub.Size)/5000)
	}
	return cost
}

// features names a plan's settings and its kinds of client and fault. A fault is known by the function that injects it.
func (p *plan) features() []string {
	l := p.load
	all := []string{
		fmt.Sprint("keep dead ", p.keepDead), fmt.Sprint("snapshots ", p.snapshots), fmt.Sprint("non-voters ", p.serving),
		fmt.Sprint("history ", p.historyBytes > 0), "pool " + string(p.strategy), fmt.Sprint("delayed ", p.minDelayed),
		fmt.Sprint("tenants ", p.tenants), fmt.Sprint("degraded ", p.degradation != ""), fmt.Sprint("devices ", len(l.devices) > 0), fmt.Sprint("retained ", len(l.writers) > 0),
		fmt.Sprint("wills ", len(l.bearers) > 0), fmt.Sprint("takeovers ", len(l.rivals) > 0), fmt.Sprint("careless ", p.careless != nil),
	}
	all = append(all, fmt.Sprint("ending group ", p.hasEndingGroup))
	if p.denied != nil {
		all = append(all, fmt.Sprint("denials with an order ", p.strategy != fsm.ShareSpread))
	}
	if p.budget != nil {
		all = append(all, p.budget.setting)
	}
	for _, pub := range l.publishers {
		all = append(all, fmt.Sprint("fills small volumes ", p.small && pub.Size >= 100_000), fmt.Sprint("fills batches ", pub.Window > 100))
	}
	for _, sub := range l.subscribers {
		all = append(all, fmt.Sprint("share group ", p.strategy == "" && sub.Subscriptions[0].Filter == groupFilter))
	}
	for _, s := range p.steps {
		all = append(all, runtime.FuncForPC(reflect.ValueOf(s.do).Pointer()).Name())
	}
	slices.Sort(all)
	return slices.Compact(all)
}
