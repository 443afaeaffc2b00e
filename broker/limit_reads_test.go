package broker

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/mqcluster/mqcluster/mqtt/session"
)

// Whatever is requested and given up, the pools stay within their limits, and everybody is served once the holders finish.
func TestReadBudgetIsBoundedAndServesAll(t *testing.T) {
	const maxBytes = 4 << 20
	sizes := []int{5000, bufSize, 100_000, 900_000, 2 * maxBytes}
	rapid.Check(t, func(t *rapid.T) {
		l := newReadBudget(maxBytes, 1<<20)
		var tickets []*readTicket
		for range rapid.IntRange(1, 200).Draw(t, "steps") {
			if len(tickets) > 0 && rapid.IntRange(0, 2).Draw(t, "step") == 0 {
				i := rapid.IntRange(0, len(tickets)-1).Draw(t, "ticket")
				l.cancel(tickets[i])
				tickets = slices.Delete(tickets, i, i+1)
			} else {
				pos := rapid.IntRange(0, 40).Draw(t, "pos")
				user := fmt.Sprint(rapid.IntRange(0, 5).Draw(t, "user"))
				tickets = append(tickets, l.request(readKey{session.Pos(pos), sizes[pos%len(sizes)]}, pos%7 > 0, user, nil))
			}
			held, largest := map[*reservation]bool{}, 0
			sum := 0
			for _, k := range tickets {
				if k.isReady.Load() && !held[k.reservation] {
					held[k.reservation], sum, largest = true, sum+k.key.size, max(largest, k.key.size)
				}
			}
			if sum != l.reservedBytes() || l.large.bytes >= l.large.maxBytes+max(largest, 1) || l.medium.bytes >= l.medium.maxBytes+bufSize {
				t.Fatalf("%d bytes are held, and the pools count %d and %d", sum, l.medium.bytes, l.large.bytes)
			}
		}
		for len(tickets) > 0 {
			i := slices.IndexFunc(tickets, func(k *readTicket) bool { return k.isReady.Load() })
			if i < 0 {
				t.Fatalf("%d wait although nobody holds anything", len(tickets))
			}
			l.cancel(tickets[i])
			tickets = slices.Delete(tickets, i, i+1)
		}
		if l.reservedBytes()+len(l.shared)+len(l.medium.users)+len(l.large.users)+int(l.waiting.Load()) != 0 {
			t.Fatalf("something is left: %+v", l)
		}
	})
}

func TestReadBudgetIsFairToUsers(t *testing.T) {
	l, pos := newReadBudget(8<<20, 1<<20), session.Pos(0)
	request := func(user string, count int) (all []*readTicket) {
		for range count {
			pos++
			all = append(all, l.request(readKey{pos, 1 << 20}, true, user, nil))
		}
		return all
	}
	ready := func(all []*readTicket) int {
		return len(slices.DeleteFunc(slices.Clone(all), func(k *readTicket) bool { return !k.isReady.Load() }))
	}
	fleet, other := request("fleet", 100), request("other", 2)
	if ready(fleet) != 3 || ready(other) != 1 {
		t.Fatalf("%d and %d are served, want 3 and 1", ready(fleet), ready(other))
	}
	for _, k := range fleet[:3] {
		l.cancel(k)
	}
	if ready(other) != 2 {
		t.Error("the other user waits for the whole fleet")
	}
}

func TestReservationSharesOnlyEqualPayloads(t *testing.T) {
	var r reservation
	stored := []byte("image")
	first, second := r.share(stored), r.share([]byte("image"))
	if &first[0] == &stored[0] || &first[0] != &second[0] || string(r.share([]byte("other"))) != "other" {
		t.Error("want one copy of the payload, and no other payload replaced by it")
	}
}

func TestTicketKeepsNoPayloadAfterItsRelease(t *testing.T) {
	l, key := newReadBudget(1<<20, 1<<16), readKey{pos: 1, size: 100_000}
	first, second := l.request(key, true, "u", nil), l.request(key, true, "u", nil)
	first.share([]byte("image"))
	if l.release(first.reservation); string(second.payload) != "image" {
		t.Error("the payload is gone while a connection still uses it")
	}
	if l.release(second.reservation); first.payload != nil {
		t.Error("the payload stays in memory, although the budget no longer counts it")
	}
}
