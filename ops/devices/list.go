package devices

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/alarm"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/natural"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/ops/listing"
)

// ListDevices returns a filtered, sorted page of devices. It scans all records, holding two pages at most.
func (s *Service) ListDevices(ctx context.Context, q api.DeviceQuery) (api.DevicePage, error) {
	l, err := newDeviceListing(q, s.Store.Policy(), alarm.NewDeviceWatch(s.Store, time.Now()), time.Now())
	if err != nil {
		return api.DevicePage{}, err
	}
	if q.Sessions {
		err = s.listWithSessions(ctx, l)
	} else {
		err = s.eachRecord(q.Tenant, listing.UntilCancelled(ctx, l.addDevice))
	}
	if err = cmp.Or(err, l.watch.Err, ctx.Err()); err == nil {
		var users []string
		users, err = s.Store.NeverConnected()
		for _, name := range users {
			l.addNeverConnectedUser(name)
		}
	}
	if err != nil {
		return api.DevicePage{}, err
	}
	page := l.page()
	return page, s.fillConnectionsAndQueues(ctx, page.Items)
}

// eachRecord yields the device records that can match a query's tenant filter. Those of one tenant are adjacent.
func (s *Service) eachRecord(tenant string, yield func(fsm.Device) bool) error {
	prefix := clientPrefix(tenant)
	return s.Store.EachDeviceAfter(prefix, func(d fsm.Device) bool { return strings.HasPrefix(d.Client, prefix) && yield(d) })
}

func clientPrefix(tenant string) string {
	if tenant == tenancy.Park {
		return ""
	}
	return tenancy.ClientID(tenant, "")
}

// sortPosition is a device's position in the sort order. A page's cursor encodes that of its last device.
type sortPosition struct {
	Rank   int64  `json:"r,omitempty"` // the highest comes first
	Name   string `json:"u,omitempty"` // the user, node or address, if that is the order
	Client string `json:"c,omitempty"`
}

type positionedRow struct {
	pos sortPosition
	deviceRow
}

// deviceListing selects one page from the devices that are added to it in any order.
type deviceListing struct {
	api.DeviceQuery
	policy     *auth.Policy
	watch      *alarm.DeviceWatch
	now        time.Time
	offlineFor int64 // ms
	after      *sortPosition

	counts     api.DeviceCounts
	total      int
	candidates []positionedRow
	// cutoff is the position after which a device can no longer be among the first Limit+1.
	cutoff *sortPosition
}

func newDeviceListing(q api.DeviceQuery, policy *auth.Policy, watch *alarm.DeviceWatch, now time.Time) (l *deviceListing, err error) {
	q.Search = strings.ToLower(q.Search)
	l = &deviceListing{DeviceQuery: q, policy: policy, watch: watch, now: now}
	var reasons []string
	for _, r := range fsm.DisconnectReasons() {
		reasons = append(reasons, r.String())
	}
	states := []string{api.DeviceOnline, api.DeviceOffline, api.DeviceFlapping, api.DeviceNeverConnected, api.DeviceOverdue, api.DeviceAsleep, api.DeviceCertDue}
	orders := []string{"client", "user", "node", "address", "last_seen", "first_seen", "connected", "reconnects", "connections", "protocol"}
	if q.Sessions {
		states = append(states, api.DeviceQueued, api.DeviceInternal)
		orders = append(orders, "subscriptions", "queue", "bytes", "oldest", "in_flight", "buffered", "idle", "expiry", "expires")
	}
	if err := cmp.Or(
		listing.CheckChoice("state", q.State, states...),
		listing.CheckChoice("sort", q.Sort, orders...),
		listing.CheckChoice("reason", q.Reason, reasons...),
	); err != nil {
		return nil, err
	}
	if q.State == api.DeviceNeverConnected && (q.Reason != "" || q.OfflineFor != "") {
		return nil, fault.Errorf(fault.Invalid, "users that have never connected have no disconnect: omit the reason and the offline duration")
	}
	if q.State == api.DeviceOnline && q.OfflineFor != "" {
		return nil, fault.Errorf(fault.Invalid, "an online device has not been offline for any duration: omit the state or the offline duration")
	}
	if l.offlineFor, err = listing.ParseAge("offline_for", q.OfflineFor); err != nil {
		return nil, err
	}
	if q.Cursor != "" {
		l.after = new(sortPosition)
		text, err := base64.RawURLEncoding.DecodeString(q.Cursor)
		if err != nil || json.Unmarshal(text, l.after) != nil {
			return nil, listing.InvalidCursor()
		}
	}
	return l, nil
}

// matchesFilters applies the tenant, user, node, search and role filters, which also restrict the counts.
func (l *deviceListing) matchesFilters(d fsm.Device) bool {
	if l.Tenant != "" {
		if !listing.MatchesTenant(l.Tenant, tenantOf(l.policy, d)) {
			return false
		}
		_, d.Client = l.policy.SplitClientID(d.Client) // A search must not match the prefix that all of them have.
	}
	u, _ := l.policy.User(d.User)
	if l.User != "" && d.User != l.User || l.Node != "" && d.Node != l.Node ||
		!slices.ContainsFunc([]string{d.Client, d.User, d.Address, u.Description}, func(text string) bool { return listing.ContainsFold(text, l.Search) }) {
		return false
	}
	return l.Role == "" || d.HasRole(l.policy, l.Role)
}

// tenantOf returns the tenant of a device, or of a user that has never connected.
func tenantOf(policy *auth.Policy, d fsm.Device) string {
	if d.Client == "" {
		u, _ := policy.User(d.User)
		return u.Tenant
	}
	tenant, _ := policy.SplitClientID(d.Client)
	return tenant
}

// addDevice counts a device record and adds it if it matches. As a yield function, it always returns true.
func (l *deviceListing) addDevice(d fsm.Device) bool {
	if row := (deviceRow{Device: d}); l.countAndMatch(row) {
		l.add(row)
	}
	return true
}

// countAndMatch counts a device by state, and reports whether it matches the query, ignoring its queue.
func (l *deviceListing) countAndMatch(d deviceRow) bool {
	if !l.matchesFilters(d.Device) {
		return false
	}
	if d.internal {
		l.counts.Internal++
		return l.State == api.DeviceInternal
	}
	isInState := countDevice(&l.counts, d.Device, l.watch, l.now, l.State) || l.State == api.DeviceCertDue && l.watch.HasDueCert(d.Device)
	switch {
	case l.State == api.DeviceQueued && d.session == nil:
	case l.State != "" && l.State != api.DeviceQueued && !isInState:
	case l.Reason != "" && (d.DisconnectedAt == 0 || fsm.DisconnectReason(d.Reason).String() != l.Reason):
	// An imported session that has not connected counts as offline since its import.
	case l.OfflineFor != "" && (d.Online() || l.now.UnixMilli()-cmp.Or(d.DisconnectedAt, d.FirstSeen) < l.offlineFor):
	default:
		return true
	}
	return false
}

// countDevice adds d to the count of each state that it is in, and reports whether wanted is one of them.
func countDevice(counts *api.DeviceCounts, d fsm.Device, watch *alarm.DeviceWatch, now time.Time, wanted string) (isWanted bool) {
	count := func(n *int, state string, is bool) {
		if is {
			*n++
			isWanted = isWanted || state == wanted
		}
	}
	asleep, overdue := watch.Judge(d)
	count(&counts.Online, api.DeviceOnline, d.Online())
	count(&counts.Offline, api.DeviceOffline, !d.Online())
	count(&counts.Flapping, api.DeviceFlapping, d.Flapping(now))
	count(&counts.Asleep, api.DeviceAsleep, asleep)
	count(&counts.Overdue, api.DeviceOverdue, overdue)
	return isWanted
}

func (l *deviceListing) addNeverConnectedUser(name string) {
	d := fsm.Device{Device: &logpb.Device{User: name}}
	if !l.matchesFilters(d) {
		return
	}
	if l.counts.NeverConnected++; l.State == api.DeviceNeverConnected {
		l.add(deviceRow{Device: d})
	}
}

// sortKey shortens a long name to a prefix and a hash, by which it then sorts, so that a cursor stays small.
func sortKey(name string) string {
	if len(name) <= fsm.MaxDeviceID {
		return name
	}
	return fmt.Sprintf("%s%x", strings.ToValidUTF8(name[:fsm.MaxDeviceID], ""), sha256.Sum256([]byte(name)))
}

func (l *deviceListing) positionOf(d deviceRow) sortPosition {
	if d.Client == "" {
		return sortPosition{Name: d.User}
	}
	p := sortPosition{Client: sortKey(d.Client)}
	switch l.Sort {
	case "user":
		p.Name = sortKey(d.User)
	case "node":
		p.Name = d.Node
	case "address":
		p.Name = d.Address
	case "connected":
		p.Rank = d.ConnectedAt
	case "protocol":
		p.Rank = int64(d.Protocol)
	case "last_seen":
		if p.Rank = d.LastSeen(); d.Online() {
			p.Rank = math.MaxInt64 // only its node knows the time, and is queried only for the final page
		}
	case "first_seen":
		p.Rank = d.FirstSeen
	case "reconnects":
		p.Rank = int64(d.RecentReconnects(l.now))
	case "connections":
		p.Rank = int64(d.Connections)
	default:
		p.Rank = d.sessionRank(l.Sort)
	}
	return p
}

func (l *deviceListing) compare(a, b sortPosition) int {
	if l.Reverse {
		a, b = b, a
	}
	switch {
	case a.Rank != b.Rank:
		return cmp.Compare(b.Rank, a.Rank)
	case a.Name != b.Name:
		return natural.Compare(a.Name, b.Name)
	}
	return natural.Compare(a.Client, b.Client)
}

// add counts a matching row in the total, and keeps it as a candidate if it can be on the requested page.
func (l *deviceListing) add(row deviceRow) {
	d := positionedRow{l.positionOf(row), row}
	l.total++
	if l.after != nil && l.compare(d.pos, *l.after) <= 0 || l.cutoff != nil && l.compare(d.pos, *l.cutoff) > 0 {
		return
	}
	if l.candidates = append(l.candidates, d); len(l.candidates) > 2*(l.Limit+1) {
		l.sortAndTrim()
	}
}

// sortAndTrim sorts the candidates and keeps one more than a page, which shows that another page follows.
func (l *deviceListing) sortAndTrim() {
	slices.SortFunc(l.candidates, func(a, b positionedRow) int { return l.compare(a.pos, b.pos) })
	if len(l.candidates) > l.Limit {
		l.candidates = l.candidates[:l.Limit+1]
		l.cutoff = new(l.candidates[l.Limit].pos)
	}
}

// maxExcessNameBytes ends a page early once its client IDs and user names exceed fsm.MaxDeviceID by this total.
const maxExcessNameBytes = 256 << 10

func (l *deviceListing) page() api.DevicePage {
	l.sortAndTrim()
	page := api.DevicePage{Items: []api.Device{}, Total: l.total, Counts: l.counts}
	bytesLeft := maxExcessNameBytes
	for i, d := range l.candidates {
		if i == l.Limit || bytesLeft <= 0 {
			text, _ := json.Marshal(l.candidates[i-1].pos) // strings and a number cannot fail
			page.Next = base64.RawURLEncoding.EncodeToString(text)
			break
		}
		page.Items = append(page.Items, d.toAPI(l.now))
		describe(&page.Items[i], d.Device, l.policy, l.watch)
		bytesLeft -= max(len(d.Client)+len(d.User)-2*fsm.MaxDeviceID, 0)
	}
	return page
}
