package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// These constants limit the definitions of histories. maxPreviousFilters applies to History.Former.
const (
	MaxHistories      = 16
	MaxHistoryFilters = 64
	MinHistoryBytes   = 64 << 10
	MinHistoryAge     = time.Second
	MinExpectEvery    = time.Minute

	maxHistoryFilterBytes = 1024
	maxPreviousFilters    = 256
)

// HistoryFilter is a topic filter of a history, with the range of Raft log positions that it has recorded.
type HistoryFilter struct {
	Filter string
	// Messages after Since, up to Until, were recorded. Until is 0 while recording continues.
	Since, Until session.Pos
	SinceTime    int64 // wall time, ms
}

// History defines a history, which records the messages that match its filters. It is immutable.
type History struct {
	Name    string
	Filters []HistoryFilter // sorted
	// Former are filters that an edit has removed. Their messages stay until a limit drops them.
	Former   []HistoryFilter
	MaxAge   time.Duration // 0: no limit
	MaxBytes uint64
	QoS0     bool // whether QoS 0 messages are recorded
	// ExpectEvery is the time within which each recorded topic should have its next message, or 0.
	ExpectEvery time.Duration
	// ReceiptsSince is the position at which receipts were last turned on, or 0 if they are off.
	ReceiptsSince      session.Pos
	Messages, Receipts StreamID
	Version            session.Pos // position of the last change
	Created            int64       // wall time, ms
}

// Overlaps reports whether the history may hold messages that match a filter.
func (h *History) Overlaps(filter string) bool {
	return anyFilterOverlaps(h.Filters, filter) || anyFilterOverlaps(h.Former, filter)
}

func anyFilterOverlaps(list []HistoryFilter, filter string) bool {
	return slices.ContainsFunc(list, func(f HistoryFilter) bool { return topics.Overlaps(f.Filter, filter) })
}

// Put returns the command that would create a history with the same definition.
func (h *History) Put() *logpb.HistoryPut {
	put := &logpb.HistoryPut{Name: h.Name, MaxAge: h.MaxAge.Milliseconds(), MaxBytes: h.MaxBytes, SkipQos0: !h.QoS0, Receipts: h.ReceiptsSince != 0}
	put.ExpectEvery = h.ExpectEvery.Milliseconds()
	for _, f := range h.Filters {
		put.Filters = append(put.Filters, f.Filter)
	}
	return put
}

// Is reports whether put would leave the history unchanged.
func (h *History) Is(put *logpb.HistoryPut) bool {
	now := h.Put()
	return slices.Equal(now.Filters, sortedUniqueFilters(put)) && now.MaxAge == put.MaxAge && now.MaxBytes == put.MaxBytes &&
		now.SkipQos0 == put.SkipQos0 && now.Receipts == put.Receipts && now.ExpectEvery == put.ExpectEvery
}

func sortedUniqueFilters(put *logpb.HistoryPut) []string {
	return slices.Compact(slices.Sorted(slices.Values(put.Filters)))
}

func findHistory(list []*History, name string) *History {
	if i := slices.IndexFunc(list, func(h *History) bool { return h.Name == name }); i >= 0 {
		return list[i]
	}
	return nil
}

// CheckHistory validates the name, filters and limits of a history. Apply trusts the proposer to call it.
func CheckHistory(put *logpb.HistoryPut) error {
	switch valid, _ := regexp.MatchString(`^[a-z0-9][a-z0-9_-]{0,62}$`, put.Name); {
	case !valid:
		return fault.HistoryNameInvalid.New(put.Name)
	case len(put.Filters) == 0:
		return errors.New("a history needs at least one topic filter, such as 'plant/#'")
	case len(put.Filters) > MaxHistoryFilters:
		return fmt.Errorf("a history can have at most %d topic filters: combine some with a wildcard", MaxHistoryFilters)
	case put.MaxAge != 0 && put.MaxAge < MinHistoryAge.Milliseconds():
		return errors.New("the maximum age must be at least 1s, or 0 for no limit")
	case put.MaxBytes < MinHistoryBytes || put.MaxBytes > 1<<60:
		return errors.New("the maximum size must be at least 64KiB and at most 1048576TiB")
	case put.ExpectEvery != 0 && put.ExpectEvery < MinExpectEvery.Milliseconds():
		return errors.New("the expected interval must be at least 1m, or 0 to watch no topics")
	case put.ExpectEvery != 0 && put.SkipQos0:
		return errors.New("a history that watches for silent topics must record QoS 0 messages, or their topics would seem silent")
	}
	for _, filter := range put.Filters {
		if err := checkHistoryFilter(filter); err != nil {
			return fmt.Errorf("the filter %.80q cannot be recorded: %w", filter, err)
		}
	}
	return nil
}

func checkHistoryFilter(filter string) error {
	switch first, _, _ := strings.Cut(filter, "/"); {
	case len(filter) > maxHistoryFilterBytes:
		return fmt.Errorf("it is longer than %d bytes", maxHistoryFilterBytes)
	case !utf8.ValidString(filter):
		return errors.New("it is not valid UTF-8")
	case first == "$share":
		return errors.New("it is a shared subscription; leave out $share and the group")
	case first == "$history":
		return errors.New("$history topics replay a history; use the original topics")
	case first == "$SYS":
		return errors.New("$SYS topics are local to each node; use the metrics instead")
	}
	return topics.ValidFilter(filter)
}

// CheckHistories returns an error if there are too many histories, or if the filters of two overlap.
func CheckHistories(all []*logpb.HistoryPut) error {
	if len(all) > MaxHistories {
		return fault.HistoryLimit.New(MaxHistories)
	}
	for i, later := range all {
		for _, earlier := range all[:i] {
			for _, filter := range later.Filters {
				if j := slices.IndexFunc(earlier.Filters, func(f string) bool { return topics.Overlaps(f, filter) }); j >= 0 {
					return fault.HistoryOverlap.New(filter, later.Name, earlier.Filters[j], earlier.Name)
				}
			}
		}
	}
	return nil
}

// checkHistoryChanges returns a refusal if the puts and removals cannot be applied together.
func (ht *historyTable) checkHistoryChanges(puts []*logpb.HistoryPut, removed []string) error {
	var all []*logpb.HistoryPut
	for _, h := range ht.list {
		if !slices.Contains(removed, h.Name) && !slices.ContainsFunc(puts, func(p *logpb.HistoryPut) bool { return p.Name == h.Name }) {
			all = append(all, h.Put())
		}
	}
	for _, put := range puts {
		old := findHistory(ht.list, put.Name)
		if put.Version != nil && (old == nil && *put.Version != 0 || old != nil && *put.Version != uint64(old.Version)) {
			return refused(fault.HistoryChanged, put.Name)
		}
		if old != nil && len(ht.previousFilters(old, put, 0)) > maxPreviousFilters {
			return refused(fault.HistoryNeedsTrim, put.Name, maxPreviousFilters)
		}
	}
	if err := CheckHistories(append(all, puts...)); err != nil {
		return refusal{err}
	}
	return nil
}

func (ht *historyTable) applyHistoryPut(c *logpb.HistoryPut, at session.Pos) error {
	err := ht.checkHistoryChanges([]*logpb.HistoryPut{c}, nil)
	if err == nil {
		ht.storeHistory(c, at)
	}
	return err
}

// storeHistory creates or updates a history and enforces its limits. checkHistoryChanges must have passed.
func (ht *historyTable) storeHistory(c *logpb.HistoryPut, at session.Pos) {
	old := findHistory(ht.list, c.Name)
	if old == nil {
		old = &History{Messages: StreamID(at) << 1, Created: ht.wallTime()}
	} else if old.Is(c) {
		return
	}
	rec := &logpb.History{
		Name: c.Name, Id: uint64(old.Messages >> 1), Version: uint64(at), Created: old.Created,
		MaxAge: c.MaxAge, MaxBytes: c.MaxBytes, SkipQos0: c.SkipQos0, ExpectEvery: c.ExpectEvery,
	}
	if c.Receipts {
		if rec.ReceiptsSince = uint64(old.ReceiptsSince); rec.ReceiptsSince == 0 {
			rec.ReceiptsSince = uint64(at)
		}
	}
	for _, filter := range sortedUniqueFilters(c) {
		f := HistoryFilter{Filter: filter, Since: at, SinceTime: ht.wallTime()}
		if i := slices.IndexFunc(old.Filters, func(f HistoryFilter) bool { return f.Filter == filter }); i >= 0 {
			f = old.Filters[i]
		}
		rec.Filters = append(rec.Filters, f.toProto())
	}
	for _, f := range ht.previousFilters(old, c, at) {
		rec.Former = append(rec.Former, f.toProto())
	}
	ht.batch.setProto(namedKey(keyHistory, c.Name), rec)
	s := ht.setHistory(rec)
	ht.indexHistories()
	ht.fitTopicTimes(s, old.ExpectEvery, c)
	ht.enforceStreamSize(s.receipts)
	ht.enforceStreamSize(s)
	ht.expireStreams()
}

// previousFilters returns what History.Former is after put: removed filters whose messages h may still hold.
func (ht *historyTable) previousFilters(h *History, put *logpb.HistoryPut, at session.Pos) (previous []HistoryFilter) {
	s := ht.streams.byID[h.Messages]
	if s == nil || s.Len() == 0 {
		return nil
	}
	for _, f := range h.Former {
		if f.Until > s.At(0).First.Pos {
			previous = append(previous, f)
		}
	}
	for _, f := range h.Filters {
		if !slices.Contains(put.Filters, f.Filter) && f.Since < s.Last.Pos {
			f.Until = at
			previous = append(previous, f)
		}
	}
	return previous
}

func (f HistoryFilter) toProto() *logpb.HistoryFilter {
	return &logpb.HistoryFilter{Filter: f.Filter, Since: uint64(f.Since), Until: uint64(f.Until), SinceTime: f.SinceTime}
}

func toHistoryFilters(list []*logpb.HistoryFilter) (out []HistoryFilter) {
	for _, f := range list {
		out = append(out, HistoryFilter{f.Filter, session.Pos(f.Since), session.Pos(f.Until), f.SinceTime})
	}
	return out
}

// setHistory sets a definition in memory and returns its message stream. Call indexHistories afterwards.
func (ht *historyTable) setHistory(rec *logpb.History) *mutableStream {
	h := &History{
		Name: rec.Name, Filters: toHistoryFilters(rec.Filters), Former: toHistoryFilters(rec.Former),
		MaxAge: time.Duration(rec.MaxAge) * time.Millisecond, MaxBytes: rec.MaxBytes, QoS0: !rec.SkipQos0,
		ReceiptsSince: session.Pos(rec.ReceiptsSince), Messages: StreamID(rec.Id << 1), Receipts: StreamID(rec.Id<<1 | 1),
		Version: session.Pos(rec.Version), Created: rec.Created, ExpectEvery: time.Duration(rec.ExpectEvery) * time.Millisecond,
	}
	ht.list = append(ht.historiesWithout(h.Name), h)
	slices.SortFunc(ht.list, func(a, b *History) int { return strings.Compare(a.Name, b.Name) })
	s := ht.streams.byID[h.Messages]
	if s == nil {
		s = ht.streams.add(h.Messages, h.Name)
		s.receipts = ht.streams.add(h.Receipts, h.Name)
		s.receipts.messages = s
	}
	s.MaxAge, s.MaxBytes, s.receipts.MaxAge, s.receipts.MaxBytes = h.MaxAge, h.MaxBytes, h.MaxAge, h.MaxBytes
	return s
}

// historiesWithout returns the other histories in a new slice, because catalogues share the current one.
func (ht *historyTable) historiesWithout(name string) []*History {
	return slices.DeleteFunc(slices.Clone(ht.list), func(h *History) bool { return h.Name == name })
}

func (ht *historyTable) applyHistoryRemove(c *logpb.HistoryRemove) error {
	h := findHistory(ht.list, c.Name)
	if h == nil {
		return refused(fault.HistoryNotFound, c.Name)
	}
	ht.forgetTopics(ht.streams.byID[h.Messages], func(string) bool { return true })
	for _, id := range []StreamID{h.Messages, h.Receipts} {
		s := ht.streams.byID[id]
		for i := range s.Len() {
			ht.discardRecords(s, s.At(i))
		}
		ht.batch.delPrefix(streamKeyPrefix(keySegment, id))
		ht.batch.del(streamKeyPrefix(keyStream, id))
		delete(ht.streams.byID, id)
		ht.streams.list = slices.DeleteFunc(ht.streams.list, func(other *mutableStream) bool { return other == s })
	}
	ht.batch.del(namedKey(keyHistory, c.Name))
	ht.owners.disown(Object{KindHistory, c.Name})
	ht.recordHistoryRemoval(h)
	ht.list = ht.historiesWithout(c.Name)
	ht.indexHistories()
	return nil
}

// indexHistories rebuilds the topic tries and the receipt filters after a definition has changed.
func (ht *historyTable) indexHistories() {
	build := func(qos0 bool) *topics.Snapshot[*History] {
		trie := topics.NewTrie[*History]()
		for _, h := range ht.list {
			for _, f := range h.Filters {
				if h.QoS0 || !qos0 {
					trie.Set(f.Filter, h)
				}
			}
		}
		if trie.Load().Len() == 0 {
			return nil
		}
		return trie.Load()
	}
	ht.streams.histories, ht.streams.qos0Histories = build(false), build(true)
	ht.streams.version++
	ht.receipts.rebuildReceiptFilters(ht.list)
	ht.streams.markDefinitionsChanged()
}

func matchHistory(trie *topics.Snapshot[*History], topic string) *History {
	if trie == nil {
		return nil
	}
	if found := trie.Match(make([]*History, 0, 4), topic); len(found) > 0 {
		return found[0] // only filters of the same history overlap
	}
	return nil
}

func (ht *historyTable) historyForTopic(topic string) *History {
	return matchHistory(ht.streams.histories, topic)
}

// updateDeviceStreamLimits copies the age and size limits from the devices.* settings to DeviceStream.
func (ht *historyTable) updateDeviceStreamLimits() {
	s := ht.streams.byID[DeviceStream]
	if s.MaxAge != ht.limits.DeviceMaxAge || s.MaxBytes != ht.limits.DeviceMaxBytes {
		s.MaxAge, s.MaxBytes = ht.limits.DeviceMaxAge, ht.limits.DeviceMaxBytes
		ht.streams.markDefinitionsChanged()
	}
}

func decodeHistory(v []byte) (any, error) {
	rec, err := decodeProto[logpb.History](v)
	for _, f := range rec.(*logpb.History).Filters {
		err = errors.Join(err, topics.ValidFilter(f.Filter))
	}
	return rec, err
}

// maxRemovedHistories is how many removed histories the state keeps. Changing it needs a feature level.
const maxRemovedHistories = 64

// removedHistory is what remains of a history that was removed, so that its readers can report the gap.
type removedHistory struct {
	id      StreamID
	at      session.Pos
	filters []HistoryFilter
}

// recordHistoryRemoval stores the filters of h as a removedHistory, and emits EventHistoryGap.
func (ht *historyTable) recordHistoryRemoval(h *History) {
	at := session.At(ht.index, ht.posOffset)
	rec := &logpb.History{Id: uint64(h.Messages >> 1), Version: uint64(at)}
	for _, f := range slices.Concat(h.Filters, h.Former) {
		rec.Filters = append(rec.Filters, &logpb.HistoryFilter{Filter: f.Filter})
	}
	ht.batch.setProto(streamKeyPrefix(keyRemoval, h.Messages), rec)
	if ht.addRemovedHistory(rec); len(ht.streams.removals) > maxRemovedHistories {
		ht.batch.del(streamKeyPrefix(keyRemoval, ht.streams.removals[0].id))
		ht.streams.removals = ht.streams.removals[1:]
	}
	ht.batch.emit(Event{Kind: EventHistoryGap, Pos: at})
}

// addRemovedHistory adds rec to a sorted copy of streams.removals, because catalogues share the old slice.
func (ht *historyTable) addRemovedHistory(rec *logpb.History) {
	all := append(slices.Clone(ht.streams.removals), removedHistory{StreamID(rec.Id << 1), session.Pos(rec.Version), toHistoryFilters(rec.Filters)})
	slices.SortFunc(all, func(a, b removedHistory) int { return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.id, b.id)) })
	ht.streams.removals = all
}

// LastRemoval returns the position at which a history that overlapped one of the filters was last removed,
// or 0. If none is known but the list is full, it returns the oldest removal, to stand for the forgotten ones.
func (c *Catalogue) LastRemoval(filters []string) session.Pos {
	for _, r := range slices.Backward(c.removals) {
		if slices.ContainsFunc(filters, func(f string) bool { return anyFilterOverlaps(r.filters, f) }) {
			return r.at
		}
	}
	if len(c.removals) == maxRemovedHistories {
		return c.removals[0].at
	}
	return 0
}
