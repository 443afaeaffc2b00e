package histories

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"github.com/mqcluster/mqcluster/ops/manifest"
	"github.com/mqcluster/mqcluster/ops/resource"
)

// Definition is what an operator defines of a history. An export always has the limits, so that a later
// change of the defaults cannot delete messages.
type Definition struct {
	Filters  []string      `yaml:"filters,required,oneline" doc:"Topic filters to record. They must not overlap those of another history."`
	MaxAge   time.Duration `yaml:"max_age,always" doc:"Age at which messages are deleted, such as 30d; 0 means never (default: 7d)."`
	MaxBytes config.Size   `yaml:"max_bytes,always" doc:"Maximum size on each node; the oldest messages are deleted first (default: 1GiB)."`
	QoS0     bool          `yaml:"qos0" doc:"Whether QoS 0 messages are recorded, which sends them through the Raft log (default: true)."`
	Receipts bool          `yaml:"receipts" doc:"Whether delivery receipts are kept (default: false)."`

	ExpectEvery time.Duration `yaml:"expect_every" doc:"Time without a message after which a topic raises an alarm, such as 15m (default: never)."`
}

func (d *Definition) command(name string) *logpb.HistoryPut {
	put := &logpb.HistoryPut{
		Name: name, Filters: slices.Compact(slices.Sorted(slices.Values(d.Filters))),
		MaxAge: d.MaxAge.Milliseconds(), MaxBytes: uint64(max(d.MaxBytes, 0)), SkipQos0: !d.QoS0, Receipts: d.Receipts,
	}
	if put.MaxAge == 0 && d.MaxAge != 0 {
		put.MaxAge = 1 // invalid, whereas 0 would mean no limit
	}
	if put.ExpectEvery = d.ExpectEvery.Milliseconds(); put.ExpectEvery == 0 && d.ExpectEvery != 0 {
		put.ExpectEvery = 1 // likewise
	}
	return put
}

func definitionOf(put *logpb.HistoryPut) *Definition {
	age, every := time.Duration(put.MaxAge)*time.Millisecond, time.Duration(put.ExpectEvery)*time.Millisecond
	return &Definition{put.Filters, age, config.Size(put.MaxBytes), !put.SkipQos0, put.Receipts, every}
}

// Kind defines how histories are read, compared and stored. freeSpace asks the nodes for their disk space.
func Kind(freeSpace func(context.Context) []NodeSpace) *resource.Kind[Definition] {
	return &resource.Kind[Definition]{
		Section: manifest.Section[Definition]{
			Kind: fsm.KindHistory, Key: "histories", Help: "Histories by name, each as for mqcluster history set.",
			Default: Definition{MaxAge: api.DefaultHistoryAge, MaxBytes: api.DefaultHistoryBytes, QoS0: true},
			Validate: func(name string, d *Definition) error {
				put := d.command(name)
				*d = *definitionOf(put) // as it will be stored, so that it compares equal afterwards
				return fsm.CheckHistory(put)
			},
		},
		Names: func(now fsm.Objects) (names []string) {
			for _, h := range now.Catalogue.Histories {
				names = append(names, h.Name)
			}
			return names
		},
		Get: func(now fsm.Objects, name string) (*Definition, error) {
			if h := now.Catalogue.History(name); h != nil {
				return definitionOf(h.Put()), nil
			}
			return nil, nil
		},
		Put: func(name string, d *Definition) *logpb.Item {
			return &logpb.Item{Kind: &logpb.Item_HistoryPut{HistoryPut: d.command(name)}}
		},
		Remove: func(name string) *logpb.Item {
			return &logpb.Item{Kind: &logpb.Item_HistoryRemove{HistoryRemove: &logpb.HistoryRemove{Name: name}}}
		},
		NotFound: fault.HistoryNotFound,
		Review:   reviewHistory,
		CheckAll: func(ctx context.Context, p *resource.Plan) { checkHistories(ctx, p, freeSpace) },
	}
}

// reviewHistory records in c the messages that a change deletes, and warns of likely unintended settings.
func reviewHistory(p *resource.Plan, c *resource.Change, next *Definition) error {
	catalogue, now := p.Now.Catalogue, time.Now()
	old := catalogue.History(c.Name)
	if next == nil {
		if n := catalogue.Stream(old.Messages).Count; n > 0 {
			c.Loss = fault.LossOfHistory.New(c.Name, n)
		}
	}
	if next == nil || len(c.Items) == 0 {
		return nil
	}
	if next.QoS0 && slices.Contains(next.Filters, "#") {
		p.Warn(0, fault.HistoryRecordsAll.New(c.Name))
	}
	if manifest.Lookup(p.File, fsm.KindSetting, "presence", p.Store.Limits().Presence) == "off" &&
		slices.ContainsFunc(next.Filters, func(f string) bool { return strings.HasPrefix(f, "$presence/") }) {
		p.Warn(0, fault.HistoryWithoutPresence.New(c.Name))
	}
	if old == nil {
		return nil
	}
	for _, was := range old.Filters {
		if !slices.ContainsFunc(next.Filters, func(f string) bool { return topics.Covers(f, was.Filter) }) {
			p.Warn(0, fault.HistoryDropsFilter.New(c.Name, was.Filter))
		}
	}
	if loss := countDeletedMessages(catalogue, old, uint64(next.MaxBytes), ageCutoff(next.MaxAge, now), now); loss.Messages > 0 {
		c.Loss = fault.LossByHistoryLimits.New(c.Name, loss)
	}
	return nil
}

// checkHistories refuses histories that overlap or are too many, and warns if they do not fit on the disks.
func checkHistories(ctx context.Context, p *resource.Plan, freeSpace func(context.Context) []NodeSpace) {
	catalogue, entries := p.Now.Catalogue, manifest.Entries[Definition](p.File, fsm.KindHistory)
	var all []*logpb.HistoryPut
	for _, h := range catalogue.Histories {
		listed := slices.ContainsFunc(entries, func(e manifest.Entry[Definition]) bool { return e.Name == h.Name })
		if !listed && !p.Prunes(fsm.KindHistory, h.Name) {
			all = append(all, h.Put())
		}
	}
	changed := false
	// They are checked entry by entry, so that an error has the line of the one that causes it.
	for _, e := range entries {
		put, old := e.Value.command(e.Name), catalogue.History(e.Name)
		if err := fsm.CheckHistories(append(all, put)); err != nil {
			p.Fail(e.Line, err)
			continue
		}
		all, changed = append(all, put), changed || old == nil || !old.Is(put)
	}
	if changed && p.Store != nil {
		p.Warnings = append(p.Warnings, diskWarning(catalogue, all, freeSpace(ctx))...)
	}
}

// NodeSpace is the free space of a node's disk above storage.low.
type NodeSpace struct {
	Node  string
	Bytes uint64
}

// diskWarning returns a warning if the histories cannot all reach their limits on the fullest disk.
func diskWarning(c *fsm.Catalogue, histories []*logpb.HistoryPut, disks []NodeSpace) []error {
	var limits, used uint64
	for _, put := range histories {
		limits += min(put.MaxBytes, 1<<58) // so that the sum fits a Size
	}
	for _, h := range c.Histories {
		used += c.Stream(h.Messages).Bytes + c.Stream(h.Receipts).Bytes
	}
	if len(disks) == 0 {
		return nil
	}
	fullest := slices.MinFunc(disks, func(a, b NodeSpace) int { return cmp.Compare(a.Bytes, b.Bytes) })
	if limits <= used+fullest.Bytes {
		return nil
	}
	return []error{fault.HistoriesExceedDisk.New(config.Size(limits).Rounded(), fullest.Node, config.Size(used+fullest.Bytes).Rounded())}
}
