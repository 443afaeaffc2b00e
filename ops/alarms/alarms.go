// Package alarms implements the operations on alarms, and the loops that record them and call the
// webhook. Package alarm decides which alarms are active.
package alarms

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/alarm"
	"github.com/mqcluster/mqcluster/alarm/webhook"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/docs"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/metricset"
	"github.com/mqcluster/mqcluster/internal/moment"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/ops/change"
	"github.com/mqcluster/mqcluster/ops/listing"
	"github.com/mqcluster/mqcluster/ops/messages"
)

// State is the part of fsm.Store that the service reads.
type State interface {
	alarm.State
	alarm.SpaceState
	Departures() int64
	Timeouts() (count int64, lastQuiet time.Duration)
	DeviceCounts() (online, offline int)
	Pauses() []fsm.Pause
}

// Service watches, records and lists alarms.
type Service struct {
	Config      func() *config.Config
	Cluster     *cluster.Cluster
	Store       State
	Logger      *slog.Logger
	Registerer  prometheus.Registerer
	Changes     *change.Service
	Started     time.Time
	ClusterName func() string
	Sealer      Sealer
	ProblemLog  *problems.Registry
	HasCAKey    func() bool
	// Clock reads the cluster time on the leader.
	Clock func() (consensus.ClockReading, error)
	// Overview returns the cluster overview with its active alarms, and each node's webhook status in order.
	Overview func(context.Context) (api.Overview, []alarm.WebhookStatus, error)

	testRPC      *cluster.RPC[string, alarm.WebhookStatus]
	active       alarm.Tracker
	recorder     alarm.Recorder // only WatchAlarms uses it
	notifier     *alarm.Notifier
	elections    alarm.Elections // likewise
	refusals     savedRefusals   // likewise
	fleet        fleetCache
	local        atomic.Pointer[NodeStatus]     // what WatchAlarms has last found out
	secrets      atomic.Pointer[webhookSecrets] // of the cluster's webhook, once they are decrypted
	leaderSeenAt time.Time                      // when WatchAlarms last saw a leader
}

// Register adds the operations to o and serves their RPCs.
func (s *Service) Register(o *api.Operations) error {
	s.restoreRefusals()
	s.testRPC = cluster.Serve(s.Cluster, "/v1/alarm/test", s.handleWebhookTest)
	o.ListAlarms, o.AlarmHistory, o.AckAlarm = s.ListAlarms, s.AlarmHistory, s.AckAlarm
	o.UnackAlarm, o.TestAlarm, o.Runbook = s.UnackAlarm, s.TestAlarm, runbook
	o.SilenceAlarms, o.RemoveSilence = s.SilenceAlarms, s.RemoveSilence
	o.SetAlarmWebhook, o.RemoveAlarmWebhook = s.SetAlarmWebhook, s.RemoveAlarmWebhook
	return errors.Join(s.initNotifierAndMetrics(), s.Registerer.Register(s.active.Collector()))
}

// maxNoteRunes limits the note that an operator adds when acknowledging or silencing an alarm.
const maxNoteRunes = 500

func checkNote(note string) error {
	if n := utf8.RuneCountInString(note); n > maxNoteRunes {
		return fault.Errorf(fault.Invalid, "the note has %d characters: shorten it to %d", n, maxNoteRunes)
	}
	return nil
}

// ListAlarms returns the active alarms, including those that are clearing, the silences and the webhooks.
func (s *Service) ListAlarms(ctx context.Context) (api.AlarmList, error) {
	o, hooks, err := s.Overview(ctx)
	options := s.Store.AlarmOptions()
	list := api.AlarmList{Items: alarm.WithClearing(o.Alarms, s.Store.Alarms(), options, o.At), Webhooks: []api.AlarmWebhook{}, Recorded: true}
	for i, hook := range hooks {
		if hook.Format != "" {
			list.Webhooks = append(list.Webhooks, api.AlarmWebhook{Node: o.Nodes[i].Node, Format: hook.Format, Error: hook.Error})
		}
	}
	for _, rec := range alarm.ActiveSilences(options, o.At) {
		list.Silences = append(list.Silences, toAPISilence(rec))
	}
	if w := options.GetWebhook(); w != nil {
		list.ClusterWebhook = &api.ClusterWebhook{Host: w.Host, Format: w.Format, Language: w.Language, MinLevel: w.MinLevel}
	}
	return list, err
}

// AlarmHistory returns a page of the recorded alarms, active or ended, newest first.
func (s *Service) AlarmHistory(ctx context.Context, q api.AlarmQuery) (api.Page[api.Alarm], error) {
	page, err := alarmPage(s.Store.Alarms(), q, time.Now())
	if err != nil || !slices.ContainsFunc(page.Items, func(a api.Alarm) bool { return a.Ended.IsZero() }) {
		return page, err
	}
	active, err := s.ListAlarms(ctx)
	markClearing(page.Items, active.Items)
	return page, err
}

// markClearing copies the Clearing flag, which is not stored, from the active alarms to their records.
func markClearing(recorded, active []api.Alarm) {
	for i := range recorded {
		recorded[i].Clearing = slices.ContainsFunc(active, func(a api.Alarm) bool { return a.Clearing && a.ID == recorded[i].ID })
	}
}

func alarmPage(records fsm.Alarms, q api.AlarmQuery, now time.Time) (page api.Page[api.Alarm], err error) {
	if err := listing.CheckChoice("level", q.Level, api.AlarmCritical, api.AlarmWarning, api.AlarmNotice); err != nil {
		return page, err
	}
	var since time.Time
	if q.Since != "" {
		if since, err = moment.Parse(q.Since, now); err != nil {
			return page, fault.Errorf(fault.Invalid, "since is %.80q: use an RFC 3339 time, a date, or a duration such as 2h", q.Since)
		}
	}
	before := records.NextID()
	if q.Cursor != "" {
		if before, err = strconv.ParseUint(q.Cursor, 10, 64); err != nil {
			return page, listing.InvalidCursor()
		}
	}
	search := strings.ToLower(q.Search)
	page = api.Page[api.Alarm]{Items: []api.Alarm{}, Total: new(0)}
	for _, rec := range slices.Backward(records) {
		if q.Level != "" && rec.Level != q.Level || rec.Ended != 0 && time.UnixMilli(rec.Ended).Before(since) ||
			!slices.ContainsFunc([]string{rec.Kind, rec.Title, rec.Text, rec.TitleZh, rec.TextZh}, func(text string) bool { return listing.ContainsFold(text, search) }) {
			continue
		}
		switch *page.Total++; {
		case rec.Id >= before:
		case len(page.Items) < max(q.Limit, 1):
			page.Items = append(page.Items, alarm.FromRecord(rec))
		default:
			page.Next = page.Items[len(page.Items)-1].ID
		}
	}
	return page, nil
}

// AckAlarm records that an operator has acknowledged an alarm, with an optional note.
func (s *Service) AckAlarm(ctx context.Context, r api.AlarmAckRequest) (api.Change, error) {
	if err := checkNote(r.Note); err != nil {
		return api.Change{}, err
	}
	return s.commitAck(ctx, r.ID, &logpb.AlarmAck{Note: r.Note})
}

// UnackAlarm withdraws the acknowledgement of an alarm.
func (s *Service) UnackAlarm(ctx context.Context, id string) (api.Change, error) {
	return s.commitAck(ctx, id, &logpb.AlarmAck{Undo: true})
}

func (s *Service) commitAck(ctx context.Context, id string, ack *logpb.AlarmAck) (_ api.Change, err error) {
	if ack.Id, err = strconv.ParseUint(id, 10, 64); err != nil {
		return api.Change{}, fault.Errorf(fault.Invalid, "%.80q is not the ID of an alarm: use the number that mqcluster alarm list shows", id)
	}
	return s.Changes.Commit(ctx, &logpb.Item{Kind: &logpb.Item_AlarmAck{AlarmAck: ack}})
}

// TestAlarm publishes a test event over MQTT, and sends one to every node's webhook, because any node may be
// the only one left in an outage.
func (s *Service) TestAlarm(ctx context.Context) (api.AlarmTest, error) {
	actor := cmp.Or(api.AskedFrom(ctx).Actor, "unknown")
	topic, payload := alarm.EncodeEvent(alarm.TestEvent(s.ClusterName(), s.Cluster.Node(), actor, time.Now()))
	published := make(chan error, 1)
	go func() {
		published <- s.Cluster.Propose(ctx, messages.PublishItem(api.Message{Topic: topic, Payload: payload, QoS: 1}))
	}()

	test := api.AlarmTest{Topic: topic, Webhooks: []api.AlarmWebhook{}}
	for _, resp := range s.testRPC.CallAllWithin(ctx, cluster.Timeout, actor) {
		hook := api.AlarmWebhook{Node: resp.Node, Format: resp.Out.Format, Error: resp.Out.Error}
		switch {
		case resp.Err != nil:
			hook.Error = resp.Err.Error()
		case hook.Format == "": // it has no webhook
			continue
		}
		test.Webhooks = append(test.Webhooks, hook)
	}
	if err := <-published; err != nil {
		test.PublishError = err.Error()
	}
	return test, nil
}

// handleWebhookTest sends a test event to this node's alarm webhook, if it has one.
func (s *Service) handleWebhookTest(ctx context.Context, actor string) (alarm.WebhookStatus, error) {
	s.decryptWebhook()
	hook := alarm.WebhookStatus{Format: s.notifier.Status().Format}
	if hook.Format == "" {
		return hook, nil
	}
	if err := s.notifier.Call(ctx, alarm.TestEvent(s.ClusterName(), s.Cluster.Node(), actor, time.Now())); err != nil {
		hook.Error = err.Error()
	}
	return hook, nil
}

func (s *Service) initNotifierAndMetrics() error {
	metrics := metricset.New(s.Registerer, "mqcluster_alarm_")
	calls := metrics.CounterVec("webhook_calls_total", "Calls of the alarm webhook by this node, by result: accepted or failed.", "result")
	accepted, failed := calls.WithLabelValues("accepted"), calls.WithLabelValues("failed")
	for _, level := range []string{api.AlarmCritical, api.AlarmWarning, api.AlarmNotice} {
		metrics.Add(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "mqcluster_alarm_unacknowledged", ConstLabels: prometheus.Labels{"level": level},
			Help: "Active alarms in the replicated state that nobody has acknowledged, by level.",
		}, func() float64 { return float64(countUnacknowledged(s.Store.Alarms(), level)) }))
	}
	s.notifier = alarm.NewNotifier(alarm.NotifierDeps{
		Node: s.Cluster.Node(), Records: s.Store.Alarms, Propose: s.Cluster.Propose, Log: s.Logger,
		Config: s.webhookConfig, Options: s.Store.AlarmOptions,
		Send: func(ctx context.Context, c webhook.Config, events []api.AlarmEvent) error {
			err := webhook.Send(ctx, c, events)
			if err != nil {
				failed.Inc()
			} else {
				accepted.Inc()
			}
			return err
		},
	}, s.ClusterName())
	return metrics.Err()
}

func countUnacknowledged(records fsm.Alarms, level string) (n int) {
	for _, rec := range records {
		if rec.Ended == 0 && rec.AcknowledgedAt == 0 && rec.Level == level {
			n++
		}
	}
	return n
}

// NotifyAlarms sends any pending events to the alarm webhook. The node calls it every alarm.PollInterval, on
// a different goroutine than WatchAlarms.
func (s *Service) NotifyAlarms(ctx context.Context) {
	s.decryptWebhook()
	s.notifier.Step(ctx)
}

// ReportHalt notifies the alarm webhook of why the process is about to exit. It takes at most two seconds,
// and does not lock the replicated state.
func (s *Service) ReportHalt(ctx context.Context, cause error) {
	s.notifier.ReportHalt(ctx, cause, time.Since(s.Started))
}

// NodeStatus is what this service adds to the node's report about itself.
type NodeStatus struct {
	FirstSeen  map[string]time.Time // of each active alarm
	Fleet      *alarm.FleetCount    // nil unless the node is the leader
	Webhook    alarm.WebhookStatus
	Elections  int
	LacksCAKey bool
	Unresolved []problems.Trouble
}

// Status returns the node's status. It does not block, so a node with a slow disk still responds.
func (s *Service) Status() (own NodeStatus) {
	if local := s.local.Load(); local != nil {
		own = *local
	}
	own.FirstSeen, own.Fleet, own.Webhook = s.active.FirstSeen(), s.fleet.count.Load(), s.notifier.Status()
	return own
}

// runbook returns a section of the runbook.
func runbook(_ context.Context, q api.RunbookQuery) (api.RunbookSection, error) {
	title, text, found := docs.Runbook(q.Name, q.Language == "zh")
	if !found {
		return api.RunbookSection{}, fault.RunbookNotFound.New(q.Name)
	}
	return api.RunbookSection{Title: title, Markdown: text}, listing.CheckChoice("language", q.Language, "en", "zh")
}

// recordAlarms proposes the starts and ends of alarms if this node is the leader. It reports whether the
// proposal failed because the Raft log was unavailable.
func (s *Service) recordAlarms(ctx context.Context, o *api.Overview) (stalled bool) {
	if o.Leader != o.Node {
		s.recorder = alarm.Recorder{}
		return false
	}
	if !o.Quorum {
		return false // most nodes did not respond, so the overview proves nothing
	}
	for _, id := range alarm.OutgrownSilences(o, s.Store.AlarmOptions()) {
		if err := s.Cluster.Propose(ctx, fsm.AlarmOptionsItem(&logpb.AlarmOptionsEdit{RemoveSilence: id})); err == nil {
			s.Logger.Info("a silence has ended, because the trouble has spread", "silence", id)
		}
	}
	changes := s.recorder.Poll(o, s.Store.Alarms())
	if len(changes) == 0 {
		changes = alarm.Downtime(o, s.Store.Pauses(), s.Store.Alarms(), s.Store.AlarmOptions())
	}
	command := alarm.PutCommand(o.ClusterName, changes...)
	put := command.GetAlarmPut()
	put.Clearing = s.recorder.Clearing(s.Store.Alarms())
	if len(put.Changes)+len(put.Clearing) == 0 && !s.isLogIdle() { // Otherwise the empty command shows that the cluster was up until now.
		return false
	}
	err := s.Cluster.Propose(ctx, command)
	if err != nil {
		s.Logger.Debug("failed to record alarms; retrying", "err", err)
	}
	return errors.Is(err, fault.ErrUnavailable)
}

func (s *Service) isLogIdle() bool {
	now, err := s.Clock()
	return err == nil && now.Log.Sub(time.UnixMilli(s.Store.Stamp())) >= alarm.MaxLogIdleTime
}

// leaderlessLogDelay is how long there must be no leader before every node logs alarms itself.
const leaderlessLogDelay = 10 * time.Second

// WatchAlarms evaluates the alarms once. The leader writes their starts and ends to the server log and the
// Raft log. Without a leader, every node writes them to its server log.
func (s *Service) WatchAlarms(ctx context.Context) {
	s.countFleet(ctx)
	o, hooks, err := s.Overview(ctx)
	if err != nil || ctx.Err() != nil {
		return
	}
	s.local.Store(&NodeStatus{
		Elections: s.elections.Poll(&o), LacksCAKey: !s.HasCAKey(), Unresolved: s.watchRefusals(o.At),
	})
	s.watchClients(ctx, &o)
	s.notifier.Observe(&o, hooks, s.recordAlarms(ctx, &o))
	logRole := alarm.PeerLogs
	switch {
	case o.Leader != "":
		s.leaderSeenAt = o.At
		if o.Leader == o.Node {
			logRole = alarm.SelfLogs
		}
	case o.At.Sub(s.leaderSeenAt) < leaderlessLogDelay:
		logRole = alarm.LogUndecided
	default:
		logRole = alarm.SelfLogs
	}
	s.active.Update(o.Alarms, logRole, o.At, s.Logger)
}
