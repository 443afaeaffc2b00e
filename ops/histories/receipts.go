package histories

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/semaphore"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/history/receipts"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/moment"
	"github.com/mqcluster/mqcluster/mqtt/playback"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"github.com/mqcluster/mqcluster/ops/explore"
	"github.com/mqcluster/mqcluster/ops/listing"
)

// receiptReader runs queries for delivery receipts, a few at a time, because each can read for seconds.
type receiptReader struct {
	service *receipts.Service
	slots   *semaphore.Weighted
	answers *prometheus.CounterVec
}

const maxReceiptQueries = 2

func (s *Service) initReceipts() error {
	s.receipts = receiptReader{
		service: receipts.New(s.Store, s.History), slots: semaphore.NewWeighted(maxReceiptQueries),
		answers: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "mqcluster_receipts_answers_total", Help: "Receipts that this node has worked out for queries, by answer.",
		}, []string{"answer"}),
	}
	for _, a := range receipts.Answers() {
		s.receipts.answers.WithLabelValues(string(a))
	}
	return s.Registerer.Register(s.receipts.answers)
}

// Receipts returns a page of delivery receipts, which say whether a client received each recorded message.
func (s *Service) Receipts(ctx context.Context, r api.ReceiptQuery) (api.ReceiptPage, error) {
	q, err := parseReceiptQuery(r, time.Now())
	if err != nil {
		return api.ReceiptPage{}, err
	}
	if d, found, _ := s.Store.Device(r.Client); found && d.Client == fsm.UserDevicePrefix+d.User { // The search reports a failed disk.
		return api.ReceiptPage{}, fault.Errorf(fault.Conflict, "%.80q stands for connections without a client ID, and has no receipts: give the device a client ID", r.Client)
	}
	done, err := s.beginReceiptQuery(ctx)
	if err != nil {
		return api.ReceiptPage{}, err
	}
	defer done()
	found, err := s.receipts.service.Answer(ctx, q.Query)
	if err != nil {
		return api.ReceiptPage{}, err
	}
	namespace := listing.Namespace(ctx, s.Store.Policy())
	found.Receipts = slices.DeleteFunc(found.Receipts, func(rc receipts.Receipt) bool {
		_, visible := namespace.Short(rc.Topic) // A position can be that of anybody's message.
		return !visible
	})
	for _, rc := range found.Receipts {
		s.receipts.answers.WithLabelValues(string(rc.Answer)).Inc()
	}
	page, err := q.toAPIPage(found, api.PageBytes(ctx, api.ListBytes))
	if err == nil && len(found.Receipts) == 0 && found.Next == 0 && q.Topic == "" {
		page.EmptyReason, page.EmptyDetail, err = s.explainNoReceipts(ctx, q.Client)
	}
	return page, err
}

type receiptQuery struct {
	receipts.Query
	millis  int64    // of the offset in At; 0: only a position was given
	answers []string // nil: all
}

func parseReceiptQuery(r api.ReceiptQuery, now time.Time) (q receiptQuery, err error) {
	q.Query = receipts.Query{Client: r.Client, Topic: r.Topic, Limit: r.Limit, Newest: r.Order == "newest"}
	if err = cmp.Or(checkReceiptQuery(r), listing.CheckChoice("order", r.Order, "oldest", "newest")); err != nil {
		return q, err
	}
	if r.Answer != "" {
		q.answers = strings.Split(r.Answer, ",")
	}
	for _, a := range q.answers {
		if !slices.Contains(receipts.Answers(), receipts.Answer(a)) {
			return q, fault.Errorf(fault.Invalid, "%.40q is not an answer: use yes, no, queued, sent or unknown", a)
		}
	}
	if q.Since, err = parseTimeBound(r.Since, now); err != nil {
		return q, err
	}
	if q.Until, err = parseTimeBound(r.Until, now); err != nil {
		return q, err
	}
	if q.Until != 0 && q.Until <= q.Since {
		return q, fault.Errorf(fault.Invalid, "the period is empty: until must be later than since")
	}
	if r.Cursor != "" {
		if q.After, err = playback.ParsePosition(r.Cursor); err != nil {
			return q, fault.Errorf(fault.Invalid, "%.60q is not a valid cursor: use the next value of the previous page", r.Cursor)
		}
		if q.Newest {
			q.After, q.Before = 0, q.After
		}
	}
	switch {
	case r.At == "":
		return q, nil
	case strings.Contains(r.At, "-"):
		var o playback.Offset
		o, err = playback.ParseOffset(r.At)
		q.At, q.millis = o.Pos, o.Millis
	default:
		q.At, err = playback.ParsePosition(r.At)
	}
	if err == nil && q.At.Index() == 0 {
		return q, fault.Errorf(fault.Invalid, "%.60q is not the position of a message: Raft log indexes start at 1", r.At)
	}
	return q, fault.As(fault.Invalid, err)
}

func checkReceiptQuery(r api.ReceiptQuery) error {
	_, _, shared := topics.SplitShared(r.Topic)
	switch {
	case r.Client == "":
		return fault.Errorf(fault.Invalid, "a client ID is required")
	case !utf8.ValidString(r.Client) || strings.ContainsRune(r.Client, 0):
		return fault.Errorf(fault.Invalid, "%.80q is not a valid client ID: it must be UTF-8 without NUL", r.Client)
	case r.At != "" && r.Since+r.Until+r.Cursor != "":
		return fault.Errorf(fault.Invalid, "at selects one message, so it cannot be combined with since, until or cursor")
	case shared || playback.HasHistoryPrefix(r.Topic):
		return fault.Errorf(fault.Invalid, "%.80q is not a plain topic filter: leave out the $share or $history prefix", r.Topic)
	case r.Topic == "":
		return nil
	}
	if err := topics.ValidFilter(r.Topic); err != nil {
		return fault.Errorf(fault.Invalid, "%.80q is not a valid topic filter: %w", r.Topic, err)
	}
	return nil
}

func parseTimeBound(text string, now time.Time) (int64, error) {
	if text == "" {
		return 0, nil
	}
	t, err := moment.Parse(text, now)
	return max(t.UnixMilli(), 1), fault.As(fault.Invalid, err) // 0 would mean no bound
}

// toAPIPage counts and filters the receipts. It ends the page once their topics and names exceed maxBytes.
func (q *receiptQuery) toAPIPage(found receipts.Page, maxBytes int) (api.ReceiptPage, error) {
	page, next := api.ReceiptPage{Items: []api.Receipt{}, Gap: found.Gap}, found.Next
	for i := range found.Receipts {
		rc := &found.Receipts[i]
		if q.millis != 0 && q.millis != rc.Time {
			return page, fault.Errorf(fault.NotFound, "the message at position %s has another time than the offset: the offset is mistyped, or is from before a restore or recovery", fsm.Offset{Pos: rc.Pos})
		}
		if maxBytes < 0 {
			if next = rc.Pos - 1; q.Newest {
				next = rc.Pos + 1
			}
			break
		}
		if *counterOf(&page.Counts, rc.Answer)++; q.answers == nil || slices.Contains(q.answers, string(rc.Answer)) {
			page.Items = append(page.Items, toAPIReceipt(rc))
			maxBytes -= len(rc.Topic) + len(rc.Publisher) + 2*(len(rc.User)+len(rc.Member))
		}
	}
	if next != 0 {
		page.Next = fsm.Offset{Pos: next}.String()
	}
	return page, nil
}

func counterOf(c *api.ReceiptCounts, answer receipts.Answer) *int {
	return map[receipts.Answer]*int{
		receipts.Yes: &c.Yes, receipts.No: &c.No, receipts.Queued: &c.Queued, receipts.Sent: &c.Sent, receipts.Unknown: &c.Unknown,
	}[answer]
}

func toAPIReceipt(rc *receipts.Receipt) api.Receipt {
	out := api.Receipt{
		Offset: playback.Offset{Millis: rc.Time, Pos: rc.Pos}.String(), Position: fsm.Offset{Pos: rc.Pos}.String(), Time: time.UnixMilli(rc.Time).UTC(),
		Topic: rc.Topic, History: rc.History, Publisher: rc.Publisher, QoS: int(rc.QoS),
		Answer: string(rc.Answer), Reason: string(rc.Reason), Detail: rc.Describe(),
		MaybeSent: rc.MaybeSent, User: rc.User, Node: rc.Node, ReasonCode: int(rc.Code), Retained: rc.Retained, Member: rc.Member,
	}
	out.At = moment.FromMillis(rc.When)
	if rc.OfflineSince != 0 {
		out.OfflineSince, out.OfflineReason = time.UnixMilli(rc.OfflineSince).UTC(), rc.OfflineReason.String()
	}
	return out
}

// explainNoReceipts says why a query found no receipts for a client, as a code and in words.
func (s *Service) explainNoReceipts(ctx context.Context, client string) (reason, detail string, err error) {
	_, recorded, err := s.Store.Device(client)
	if err != nil {
		return "", "", err
	}
	sess, err := s.Clients.ShowSession(ctx, client)
	switch {
	case err != nil && fault.KindOf(err) != fault.NotFound:
		return "", "", err
	case err != nil && !recorded && s.Store.Tenants().HasDeviceRecord(client):
		return "unknown_client", fmt.Sprintf("client %.80q has no session and no device record: check the ID with mqcluster device list", client), nil
	}
	reason, detail = explainNoMessages(s.Store.Catalogue(), sess.Subs)
	return reason, detail, nil
}

// explainNoMessages says why no recorded message matches a client's subscriptions, as a code and in words.
func explainNoMessages(c *fsm.Catalogue, subs []api.SessionSubscription) (reason, detail string) {
	if len(subs) == 0 {
		return "no_subscriptions", "the client has no known subscription now, and no message of this period matches a recorded one: try a longer period, or ask about a topic"
	}
	reason = "no_history"
	detail = fmt.Sprintf("no history records the client's subscriptions, such as %.80q: create one with mqcluster history set NAME FILTER --receipts", subs[0].Filter)
	for _, s := range subs {
		_, filter, _ := topics.SplitShared(s.Filter)
		for _, h := range c.Overlapping(filter) {
			if h.ReceiptsSince != 0 {
				return "no_messages", "no message of this period matches the client's subscriptions that have receipts: try a longer period"
			}
			reason = "receipts_off"
			detail = fmt.Sprintf("the client subscribes to %.80q, but history %q does not keep receipts: turn them on with mqcluster history set --receipts", s.Filter, h.Name)
		}
	}
	return reason, detail
}

const maxReceiptTopicBytes = 256

// maxReceiptClients is the number of recipients that a publish report can name.
const maxReceiptClients = 3 * explore.RecipientsPerState

// MessageReceipts returns the delivery receipts of one message for several clients, with only one write to
// the Raft log instead of one for each client. Connectors have no receipts and are left out.
func (s *Service) MessageReceipts(ctx context.Context, q api.MessageReceiptsQuery) ([]api.ClientReceipt, error) {
	at, err := checkMessageReceipts(q)
	if err != nil {
		return nil, err
	}
	done, err := s.beginReceiptQuery(ctx)
	if err != nil {
		return nil, err
	}
	defer done()
	out := []api.ClientReceipt{}
	for _, client := range q.Clients {
		if strings.HasPrefix(client, fsm.ConnectorClient("")) {
			continue
		}
		found, err := s.receipts.service.Answer(ctx, receipts.Query{Client: client, At: at})
		if err != nil {
			return nil, err
		}
		for i := range found.Receipts {
			receipt := toAPIReceipt(&found.Receipts[i])
			receipt.Topic = auth.Shorten(receipt.Topic, maxReceiptTopicBytes) // it is repeated for each client
			s.receipts.answers.WithLabelValues(receipt.Answer).Inc()
			out = append(out, api.ClientReceipt{Client: client, Receipt: receipt})
		}
	}
	return out, nil
}

func checkMessageReceipts(q api.MessageReceiptsQuery) (session.Pos, error) {
	if len(q.Clients) > maxReceiptClients {
		return 0, fault.Errorf(fault.Invalid, "the request names %d clients: ask for at most %d at a time", len(q.Clients), maxReceiptClients)
	}
	for _, client := range q.Clients {
		if err := checkReceiptQuery(api.ReceiptQuery{Client: client}); err != nil {
			return 0, err
		}
	}
	at, err := playback.ParsePosition(q.Position)
	if err == nil && at.Index() == 0 {
		return 0, fault.Errorf(fault.Invalid, "%.60q is not the position of a message: Raft log indexes start at 1", q.Position)
	}
	return at, fault.As(fault.Invalid, err)
}

// beginReceiptQuery waits for a turn, and then for the latest receipts. Unless it fails, the caller must call done.
func (s *Service) beginReceiptQuery(ctx context.Context) (done func(), err error) {
	if err := s.receipts.slots.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	done = func() { s.receipts.slots.Release(1) }
	if err := s.awaitReceipts(ctx); err != nil {
		done()
		return nil, err
	}
	return done, nil
}

// awaitReceipts blocks until this node has applied all committed receipts. A node that lags, or a deposed
// leader, could otherwise answer "no" for a message that was delivered since.
func (s *Service) awaitReceipts(ctx context.Context) error {
	if s.Changes.Barrier(ctx) != nil {
		return fault.Errorf(fault.Unavailable,
			"node %s cannot confirm that it has the latest receipts: try again, or use a node that has quorum", s.Cluster.Node())
	}
	return nil
}
