package fsm

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

func TestSubSetFollowsAModel(t *testing.T) {
	t.Parallel()
	random, model := rand.New(rand.NewPCG(seed.Get(t), 0)), map[string]*sub{}
	check := func(set subSet, model map[string]*sub) {
		t.Helper()
		var all, shared, retaining []*sub
		for _, text := range sortedKeys(model) {
			n := model[text]
			if all = append(all, n); n.isShared() {
				shared = append(shared, n)
			}
			if n.retained != nil {
				retaining = append(retaining, n)
			}
		}
		if set.count != len(all) || !slices.Equal(set.all.list(), all) || !slices.Equal(set.shared.list(), shared) || !slices.Equal(set.retaining.list(), retaining) {
			t.Fatalf("the set of %d subscriptions differs from the model with %d", set.count, len(all))
		}
	}
	var set subSet
	// It grows to three levels, and then shrinks until it is empty.
	for _, percentAdded := range []int{100, 90, 50, 10, 0, 0, 0, 0, 0, 0} {
		earlier, earlierModel := set, maps.Clone(model)
		for range 12_000 {
			text := fmt.Sprint(random.IntN(6000))
			if set.all.find(text) != model[text] {
				t.Fatalf("filter %s is not found as in the model", text)
			}
			if delete(model, text); random.IntN(100) < percentAdded {
				n := &sub{Subscription: session.Subscription{Filter: text}, filter: &filter{text: text}}
				switch random.IntN(3) {
				case 0:
					n.filter.group = new(group)
				case 1:
					n.retained = new(logpb.Replay)
				}
				model[text] = n
			}
			set = set.with(text, model[text])
		}
		check(set, model)
		check(earlier, earlierModel)
	}
}
