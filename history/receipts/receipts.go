// Package receipts works out whether a client received the messages of a history. It reads the
// evidence that package fsm records, and changes nothing. DESIGN.md explains why.
//
// "Yes" requires a recorded acknowledgement. "No" requires that every connection that could have
// sent the message has accounted for it. Everything else is queued, sent or unknown.
package receipts

import (
	"context"
	"strings"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// Answer says whether a client received a message.
type Answer string

// The answers.
const (
	Yes     Answer = "yes"     // the client acknowledged it
	No      Answer = "no"      // it was never written to the client, or the client refused it
	Queued  Answer = "queued"  // the cluster still tries to deliver it
	Sent    Answer = "sent"    // it was written to the client, which did not acknowledge it
	Unknown Answer = "unknown" // evidence is missing
)

// Answers returns every possible value of Answer.
func Answers() []Answer { return []Answer{Yes, No, Queued, Sent, Unknown} }

// Reason explains an answer. The values are part of the API.
type Reason string

// The reasons for Yes, Sent and Queued.
const (
	Acknowledged Reason = "acknowledged"

	Unconfirmed Reason = "unconfirmed"
	Incomplete  Reason = "incomplete" // PUBREC without PUBCOMP
	QoS0        Reason = "qos0"
	// SubscribedQoS0 is for a message that was published at a higher QoS.
	SubscribedQoS0 Reason = "subscribed_qos0"

	Delivering    Reason = "delivering"     // the client is connected
	AwaitsClient  Reason = "awaits_client"  // its session has it
	AwaitsMembers Reason = "awaits_members" // its share group has it, until a member has room
)

// The reasons for No.
const (
	Refused       Reason = "refused"
	Expired       Reason = "expired"
	Denied        Reason = "denied"
	TooLarge      Reason = "too_large"
	QueueFull     Reason = "queue_full"
	QueueLimit    Reason = "queue_limit"
	Purged        Reason = "purged"
	Unsubscribed  Reason = "unsubscribed"
	SessionEnded  Reason = "session_ended"
	Disconnected  Reason = "disconnected"
	NotSubscribed Reason = "not_subscribed"
	Offline       Reason = "offline"
	OtherMember   Reason = "other_member"
	OwnMessage    Reason = "own_message"
	// OfflineOrNotSubscribed is for when the records cannot tell the two apart.
	OfflineOrNotSubscribed Reason = "offline_or_not_subscribed"
)

// The reasons for Unknown.
const (
	ConnectionLost       Reason = "connection_lost"
	ReportOverflow       Reason = "report_overflow"
	ReceiptsOff          Reason = "receipts_off"
	SubscriptionsUnknown Reason = "subscriptions_unknown"
	Restored             Reason = "restored"
	RecordsMissing       Reason = "records_missing"
	RecordsUnavailable   Reason = "records_unavailable"
	SearchLimit          Reason = "search_limit"
	OtherRoute           Reason = "other_route"
)

// Receipt is the answer for one message. Times are wall time in milliseconds, 0 if unknown.
type Receipt struct {
	Pos       session.Pos
	Time      int64 // when the message was published
	Topic     string
	History   string
	Publisher string
	QoS       byte // of the PUBLISH that the cluster received
	Verdict
}

// Verdict says whether a client received a message, and why, according to the recorded evidence.
type Verdict struct {
	Answer Answer
	Reason Reason
	When   int64 // when the reason occurred
	// MaybeSent is set for a queued message that may have been written to the client already.
	MaybeSent bool
	// User and Node are those of the connection that reported the outcome.
	User, Node string
	Code       byte   // the reason code of a refusal
	Retained   bool   // the outcome is that of a retained copy
	Member     string // the member of the shared subscription that got the message instead
	// OfflineSince is when the client went offline: most recently for Queued, and before the message was
	// published for No. OfflineReason is why that connection ended.
	OfflineSince  int64
	OfflineReason fsm.DisconnectReason
}

// Query selects the messages for which the receipts of one client are returned.
type Query struct {
	Client string
	// Topic is a topic filter. Without it and At, the messages that concerned the client are selected.
	Topic        string
	Since, Until int64       // Since <= Receipt.Time < Until; 0: no bound
	At           session.Pos // if not 0, only the message at this position
	// IfConcerned omits the message at At unless the client's subscriptions, current or past, match it.
	IfConcerned bool
	After       session.Pos // Page.Next of the previous page
	Limit       int         // 0: 100
	// Newest lists the newest message first. Page.Next of the previous page then goes into Before.
	Newest bool
	Before session.Pos
}

// Page is part of the answer to a Query. The work for one page is bounded, so it may have fewer
// receipts than were asked for, or none, although more follow.
type Page struct {
	Receipts []Receipt
	Next     session.Pos // 0: this is the last page
	Gap      bool        // the history no longer has all messages of the period
}

// Reader reads the record streams of the histories. history.Service implements it.
type Reader interface {
	Read(fsm.StreamQuery) (fsm.StreamPage, error)
	Changed() <-chan struct{}
}

// State is the part of fsm.Store that a Service reads.
type State interface {
	Catalogue() *fsm.Catalogue
	Device(client string) (d fsm.Device, found bool, err error)
	ReceiptState(client string) fsm.ReceiptState
}

// Service answers queries for delivery receipts. It is safe for concurrent use.
type Service struct {
	store      State
	reader     Reader
	readBudget int // maxEvidenceReads, except in tests
}

// maxEvidenceReads limits the calls of Reader.Read for the evidence of one page.
const maxEvidenceReads = 200

// New returns a Service that takes the current state from store, and recorded evidence from reader.
func New(store State, reader Reader) *Service {
	return &Service{store: store, reader: reader, readBudget: maxEvidenceReads}
}

// Answer returns one page of receipts. It reflects the Raft entries that this node has applied, so the caller
// waits for a read barrier first. Errors that a user can act on are of type *fault.Error.
func (s *Service) Answer(ctx context.Context, q Query) (Page, error) {
	if name, is := strings.CutPrefix(q.Client, fsm.ConnectorClient("")); is {
		return Page{}, fault.Errorf(fault.Invalid, "connectors have no receipts: see mqcluster connector show %.80s", name)
	}
	if q.Limit <= 0 {
		q.Limit = 100
	}
	if q.Newest && q.At == 0 {
		return s.pageNewestFirst(ctx, q)
	}
	return s.pageOldestFirst(ctx, q)
}

// newRequest captures the client's current state for a query. The caller must close the request's View.
func (s *Service) newRequest(q Query) (*request, error) {
	// The record is read first. If its filters change before the state is captured, the stream has the earlier ones.
	device, _, err := s.store.Device(q.Client)
	if err != nil {
		return nil, err
	}
	return &request{Query: q, ReceiptState: s.store.ReceiptState(q.Client), device: device, reader: s.reader, readsLeft: s.readBudget}, nil
}

// pageOldestFirst finds one page of messages for q, oldest first, and derives the receipt of each.
func (s *Service) pageOldestFirst(ctx context.Context, q Query) (Page, error) {
	r, err := s.newRequest(q)
	if err != nil {
		return Page{}, err
	}
	defer r.View.Close()
	found, err := r.findMessages(ctx)
	if err != nil {
		return Page{}, err
	}
	page := Page{Next: found.next, Gap: found.gap}
	for i, m := range found.messages {
		v, err := m.evidence.verdictFor(ctx, m)
		if err != nil {
			return Page{}, err
		}
		if v.Reason == SearchLimit && i > 0 {
			page.Next = m.pos - 1 // the next page has a new budget
			break
		}
		if v.Reason == SearchLimit {
			v = m.evidence.verdictAtSearchLimit(m)
		}
		if v.Answer != Yes && s.wasTrimmed(m) { // the evidence of an acknowledgement may have gone with it
			page.Gap = true
			continue
		}
		if m.alwaysListed || m.evidence.wasMeantForClient(m, v) {
			page.Receipts = append(page.Receipts, Receipt{
				Pos: m.pos, Time: m.Stamp, Topic: m.Topic, History: m.evidence.history.Name, Publisher: m.Publisher, QoS: m.QoS, Verdict: v,
			})
		}
	}
	r.explainOffline(ctx, page.Receipts, r.device)
	return page, nil
}

// wasTrimmed reports whether a message, and with it its receipts, has left its history since the search.
func (s *Service) wasTrimmed(m *message) bool {
	stream := s.store.Catalogue().Stream(m.evidence.history.Messages)
	return stream == nil || m.pos <= stream.Trimmed.Pos
}
