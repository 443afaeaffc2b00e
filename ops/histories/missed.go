package histories

import (
	"cmp"
	"context"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/history/receipts"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/playback"
)

// maxMissedSearchTime is how long a request checks devices before it returns a short page, so that other queries for
// receipts get their turn.
const maxMissedSearchTime = 2 * time.Second

// MissedMessage checks the receipts of one message for a page of devices.
func (s *Service) MissedMessage(ctx context.Context, q api.MissedQuery) (api.MissedPage, error) {
	page := api.MissedPage{Items: []api.ClientReceipt{}}
	if (q.Topic == "") == (q.At == "") || q.Cursor != "" && q.At == "" {
		return page, fault.Errorf(fault.Invalid, "name the message either by a topic or by its position, and by its position for further pages")
	}
	done, err := s.beginReceiptQuery(ctx)
	if err != nil {
		return page, err
	}
	defer done()
	m, err := s.findBroadcast(ctx, q)
	if err != nil {
		return page, err
	}
	page.Offset, page.Time, page.Topic = playback.Offset{Millis: m.Time, Pos: m.Pos}.String(), time.UnixMilli(m.Time).UTC(), m.Topic
	policy, began := s.Store.Policy(), time.Now()
	scanErr := s.Store.EachDeviceAfter(q.Cursor, func(d fsm.Device) bool {
		if d.FirstSeen > m.Time || q.Role != "" && !d.HasRole(policy, q.Role) {
			return true
		}
		if d.Client == fsm.UserDevicePrefix+d.User {
			page.Unchecked++
			return true
		}
		var found receipts.Page
		if found, err = s.receipts.service.Answer(ctx, receipts.Query{Client: d.Client, At: m.Pos, IfConcerned: q.Role == ""}); err != nil {
			return false
		}
		for i := range found.Receipts {
			addMissed(&page, d.Client, &found.Receipts[i])
		}
		if len(page.Items) >= max(q.Limit, 1) || time.Since(began) > maxMissedSearchTime {
			page.Next = d.Client
		}
		return page.Next == ""
	})
	return page, cmp.Or(err, scanErr)
}

func addMissed(page *api.MissedPage, client string, rc *receipts.Receipt) {
	*counterOf(&page.Counts, rc.Answer)++
	if rc.Answer != receipts.Yes && rc.Reason != receipts.QoS0 && rc.Reason != receipts.SubscribedQoS0 {
		receipt := toAPIReceipt(rc)
		receipt.Topic = auth.Shorten(receipt.Topic, maxReceiptTopicBytes) // it is repeated for each client
		page.Items = append(page.Items, api.ClientReceipt{Client: client, Receipt: receipt})
	}
}

// findBroadcast returns the message that q names, as its receipt for a client that does not exist.
func (s *Service) findBroadcast(ctx context.Context, q api.MissedQuery) (*receipts.Receipt, error) {
	query, err := parseReceiptQuery(api.ReceiptQuery{Client: fsm.APIPublisherPrefix, Topic: q.Topic, At: q.At, Order: "newest", Limit: 1}, time.Now())
	for err == nil {
		var found receipts.Page
		switch found, err = s.receipts.service.Answer(ctx, query.Query); {
		case err != nil:
		case len(found.Receipts) == 0 && found.Next == 0:
			err = fault.Errorf(fault.NotFound, "no recorded message matches %.80q", q.Topic+q.At)
		case len(found.Receipts) == 0:
			query.Before = found.Next
		case found.Receipts[0].Reason == receipts.ReceiptsOff:
			err = fault.Errorf(fault.Conflict, "the message has no receipts: they have not been on continuously since it was published")
		default:
			_, err = query.toAPIPage(found, api.ListBytes) // It checks the time of an offset.
			return &found.Receipts[0], err
		}
	}
	return nil, err
}
