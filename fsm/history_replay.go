package fsm

import (
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/playback"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// Playback is a history replay: a subscription to $history/FROM/+/FILTER and how far it is acknowledged.
// Nothing is queued for it, because the node that serves the session reads the history from Cursor on.
type Playback struct {
	Subscription session.Subscription
	// At is the position of the Subscribe that created it.
	At     session.Pos
	Cursor playback.Cursor
}

// PlaybackRecord converts the cursor of a history replay to its protobuf form. at is Playback.At.
func PlaybackRecord(at session.Pos, c playback.Cursor) *logpb.Playback {
	return &logpb.Playback{
		At: uint64(at), After: uint64(c.After), Gap: c.Gap,
		SkipBefore: c.Skip.Before, SkipThrough: uint64(c.Skip.Through), Removal: uint64(c.Removal),
	}
}

func replayCursorFromProto(p *logpb.Playback) playback.Cursor {
	return playback.Cursor{
		After: session.Pos(p.After), Gap: p.Gap,
		Skip: playback.Skip{Before: p.SkipBefore, Through: session.Pos(p.SkipThrough)}, Removal: session.Pos(p.Removal),
	}
}

// historyReplayCursor returns the cursor for a subscription that replaces old (nil if new), or nil if it is
// no history replay. Subscribing again keeps the cursor, because clients do so on every connect.
func (a *applier) historyReplayCursor(want *logpb.Subscription, old *sub, at session.Pos) *logpb.Playback {
	switch {
	case old != nil && old.playback != nil:
		return old.playback
	case want.Start == nil || a.reached < levelHistory:
		return nil
	}
	return PlaybackRecord(at, replayCursorFromProto(want.Start))
}

// advanceHistoryReplays stores the reported cursors of $history subscriptions, and ignores stale ones.
func (a *applier) advanceHistoryReplays(s *sess, list []*logpb.PlaybackProgress) {
	if len(list) == 0 {
		return
	}
	edit := a.editSubs(s)
	for _, p := range list {
		old, to := edit.find(p.Filter), p.Playback
		if old == nil || old.playback == nil || old.playback.At != to.GetAt() {
			continue
		}
		if was := old.playback; to.After > was.After || to.After == was.After && to.Gap && !was.Gap {
			n := *old
			n.playback = to
			edit.put(&n)
			a.putSubscription(s, &n)
		}
	}
	edit.commit()
}

func (s *sess) historyReplays() (all []Playback) {
	for _, n := range s.subList() {
		if p := n.playback; p != nil {
			all = append(all, Playback{n.Subscription, session.Pos(p.At), replayCursorFromProto(p)})
		}
	}
	return all
}
