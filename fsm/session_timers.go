package fsm

import (
	"container/heap"
	"slices"
)

// timers is a heap of the cluster times at which sessions expire and delayed or parked wills fire. A timer is
// never cancelled: one that no longer matches its session is ignored when it is due. A timer without a client
// only makes the leader advance cluster time.
type timers struct {
	h    timerHeap
	live int // the size of the heap after the last dropStaleTimers
	// sessionLimit is the value of settingSessionLimit, or 0.
	sessionLimit uint32
}

// timerSlack is how many extra timers dropStaleTimers tolerates, so that a small heap is not rebuilt often.
const timerSlack = 1024

// dropStaleTimers removes the timers that no longer match their session, once the heap has doubled. Each
// disconnect adds one, which would otherwise stay for the whole session expiry interval.
func (st *state) dropStaleTimers() {
	t := &st.timers
	if len(t.h) <= 2*t.live+timerSlack {
		return
	}
	t.h = slices.DeleteFunc(t.h, func(i timer) bool {
		if i.epoch != 0 || i.client == "" {
			return false
		}
		s := st.sessions[i.client]
		return s == nil || i.at != t.expiryOf(s) && i.at != s.rec.WillAt
	})
	heap.Init(&t.h)
	t.live = len(t.h)
}

type timer struct {
	at     int64 // cluster time, ms
	client string
	epoch  uint64 // of the connection whose will was parked at a takeover; otherwise 0
}

// add schedules a timer for a client's session at a cluster time, unless that is 0.
func (t *timers) add(at int64, client string) {
	if at != 0 {
		t.push(timer{at: at, client: client})
	}
}

func (t *timers) push(i timer) { heap.Push(&t.h, i) }

func (t *timers) pop() timer { return heap.Pop(&t.h).(timer) }

// earliest returns the cluster time of the first timer, or 0 if there is none.
func (t *timers) earliest() int64 {
	if len(t.h) == 0 {
		return 0
	}
	return t.h[0].at
}

// nextDue returns the cluster time at which apply next has timed work, such as an expiry, or 0.
func (st *state) nextDue() int64 {
	if len(st.lost.h) > 0 {
		return st.now
	}
	due := st.timers.earliest()
	if st.retainedDue != 0 && (due == 0 || st.retainedDue < due) {
		due = st.retainedDue
	}
	if st.objects.banDue != 0 && (due == 0 || st.objects.banDue < due) {
		due = st.objects.banDue
	}
	if at := st.histories.streams.nextDue; at != neverDue && (due == 0 || at < due) {
		due = at
	}
	if at := st.devices.nextDeviceEviction(); at != 0 && (due == 0 || at < due) {
		due = at
	}
	if at := st.delayed.nextRelease(); at != 0 && (due == 0 || at < due) {
		due = at
	}
	if at := st.nextReassign(); at != 0 && (due == 0 || at < due) {
		due = at
	}
	return due
}

type timerHeap []timer

func (h timerHeap) Len() int { return len(h) }
func (h timerHeap) Less(i, j int) bool {
	if h[i].at != h[j].at {
		return h[i].at < h[j].at
	}
	if h[i].client != h[j].client {
		return h[i].client < h[j].client
	}
	return h[i].epoch < h[j].epoch
}
func (h timerHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *timerHeap) Push(x any)   { *h = append(*h, x.(timer)) }
func (h *timerHeap) Pop() any {
	old := *h
	x := old[len(old)-1]
	*h = old[:len(old)-1]
	return x
}
