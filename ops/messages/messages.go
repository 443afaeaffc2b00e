// Package messages implements the operations that publish and follow messages, and those on retained
// messages, topics and routes.
package messages

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"github.com/mqcluster/mqcluster/ops/change"
	"github.com/mqcluster/mqcluster/ops/explore"
	"github.com/mqcluster/mqcluster/ops/listing"
)

// State is the part of fsm.Store that the service reads.
type State interface {
	EachDelayed(due int64, pos uint64, f func(*logpb.Delayed) bool) error
	FullQueueFor(topic, publisher, tenant string) string
	Holder(client string) fsm.Holder
	Policy() *auth.Policy
	RetainedLevels(under string, yield func(level string, m *session.Message, below bool) bool) error
	Stamp() int64
	Tenants() fsm.Tenants
	View() fsm.View
	Wall(stamp int64) time.Time
}

// Broker is the part of broker.Broker that the service uses.
type Broker interface {
	Config() *broker.Config
	ExpectReply(match broker.ReplyMatch) (replies <-chan *session.Message, stop func())
	TopicRates(prefix string, limit int) (rates []broker.TopicRate, measured time.Duration, other float64, more bool)
	Trace(o broker.TraceOptions) *broker.Trace
}

// Forwarder is the part of forward.Forwarder that the service uses.
type Forwarder interface {
	AllRoutes() map[string][]string
	Synced() <-chan struct{}
}

// Service publishes and reads messages for an operator.
type Service struct {
	Cluster   *cluster.Cluster
	Consensus *consensus.Consensus
	Store     State
	Broker    Broker
	Forwarder Forwarder
	Explorer  *explore.Service
	Changes   *change.Service

	topicsRPC *cluster.RPC[topicRatesRequest, topicRatesResponse]
}

// Register adds the operations to o and serves their RPCs.
func (s *Service) Register(o *api.Operations) {
	s.topicsRPC = cluster.Serve(s.Cluster, "/v1/topics", s.localTopicRates)
	o.Publish, o.PublishReport, o.Tail = s.Publish, s.PublishReport, s.Tail
	o.Topics, o.Routes, o.Retained = s.Topics, s.Routes, s.Retained
	o.RetainedAt, o.CountRetained = s.RetainedAt, s.CountRetained
	o.ClearRetained, o.ClearOldRetained, o.ClearDelayed = s.ClearRetained, s.ClearOldRetained, s.ClearDelayed
	o.ClearOverdue, o.PublishOverdue = s.ClearOverdue, s.PublishOverdue
	o.Request, o.ListDelayed, o.CancelDelayed = s.Request, s.ListDelayed, s.CancelDelayed
}

func checkPublishTopic(topic string) error {
	if err := topics.ValidTopic(topic); err != nil {
		return fault.Errorf(fault.Invalid, "topic %.80q cannot be used: the %w", topic, err)
	}
	if topics.IsDelayed(topic) {
		return fault.DelayUnsupported.New(topic)
	}
	if _, short := tenancy.SplitClientID(topic); auth.Reserved(short) { // A tenant's $ topics have the prefix of its client IDs.
		return fault.Errorf(fault.Invalid, "topic %.80q has a prefix that is reserved for the server: use another topic", topic)
	}
	return nil
}

// checkMessage refuses a message that cannot be published, and moves its text into its payload.
func (s *Service) checkMessage(ctx context.Context, m *api.Message) error {
	if m.Text != "" {
		if len(m.Payload) > 0 {
			return fault.Errorf(fault.Invalid, "payload and text are both set: specify only one")
		}
		m.Payload = []byte(m.Text)
	}
	if err := checkPublishTopic(m.Topic); err != nil {
		return err
	}
	short := m.Topic
	if t := s.Store.Tenants().OfTopic(m.Topic); t != nil {
		short, _ = t.Namespace.Short(m.Topic)
	}
	if len(m.Payload) > 0 && s.Store.Policy().IsSparkplugCertificate(short) {
		return fault.Errorf(fault.Invalid, "topic %.80q is reserved while sparkplug.aware is on: publish the birth itself", m.Topic)
	}
	if err := api.CheckMessage(*m, s.Broker.Config().MaxPacketSize); err != nil {
		return err
	}
	if err := checkProperties(m.Properties, s.Broker.Config().MaxPacketSize-len(m.Payload)); err != nil {
		return err
	}
	if queue := s.Store.FullQueueFor(m.Topic, "", api.TenantFrom(ctx)); queue != "" && m.QoS > 0 {
		return fault.QueueRefusing.New(queue)
	}
	if m.QoS > 0 || m.Retain && len(m.Payload) > 0 {
		return s.checkDiskSpace()
	}
	return nil
}

func (s *Service) checkDiskSpace() error {
	if s.Consensus.IsQuorumDiskLow() {
		return fault.Errorf(fault.Unavailable, "the cluster's disks are nearly full, so messages cannot be stored: free some disk space; see mqcluster status")
	}
	return nil
}

// Publish validates a message and publishes it through the Raft log. It returns when this node has applied it,
// or all nodes, if the message asks for that.
func (s *Service) Publish(ctx context.Context, m api.Message) (api.Published, error) {
	if topics.IsDelayed(m.Topic) {
		return s.publishDelayed(ctx, m)
	}
	if err := s.checkMessage(ctx, &m); err != nil {
		return api.Published{}, err
	}
	r, err := s.proposeMessage(ctx, m)
	var applied api.Change
	if err == nil && m.AwaitAllNodes {
		applied, err = s.Changes.AwaitApplied(ctx, r.Pos.Index())
	}
	if err != nil {
		return api.Published{}, err
	}
	return api.Published{Index: r.Pos.Index(), Matched: r.Matched, NotApplied: applied.NotApplied}, nil
}

// proposeMessage commits a publish command.
func (s *Service) proposeMessage(ctx context.Context, m api.Message) (fsm.Result, error) {
	item := PublishItem(m)
	item.GetAdminPublish().Publisher = s.publisherID(ctx)
	return s.proposeAudited(ctx, item)
}

// proposeAudited commits a command, with its audit record in the same Raft log entry.
func (s *Service) proposeAudited(ctx context.Context, item *logpb.Item) (fsm.Result, error) {
	item.By, item.Tenant = s.Changes.Requester(ctx), api.TenantFrom(ctx)
	r, err := s.Cluster.ProposeResult(ctx, item)
	if item.By != nil && (err == nil || errors.Is(r.Err, fsm.ErrRefused)) {
		api.AskedFrom(ctx).Note()
	}
	return r, err
}

// publisherID returns the name that replaces the client ID in messages that an API request publishes. It is
// empty outside a request.
func (s *Service) publisherID(ctx context.Context) string {
	by := s.Changes.Requester(ctx)
	if by == nil {
		return ""
	}
	return fsm.APIPublisherPrefix + by.Actor
}

// PublishItem returns the Raft log command that publishes m on behalf of the server or an operator.
func PublishItem(m api.Message) *logpb.Item {
	if m.Expiry != nil && *m.Expiry == 0 {
		m.Expiry = nil // As in a client's PUBLISH, 0 means that the message does not expire.
	}
	return &logpb.Item{Kind: &logpb.Item_AdminPublish{AdminPublish: &logpb.AdminPublish{
		Topic: m.Topic, Payload: m.Payload, Qos: uint32(m.QoS), Retain: m.Retain, Expiry: m.Expiry, Properties: encodeProperties(m.Properties),
	}}}
}

// Tail calls yield with the messages that match a filter as they are published, and with counts of missed ones.
func (s *Service) Tail(ctx context.Context, q api.TailQuery, yield func(api.TailEvent) error) error {
	t := s.Broker.Trace(broker.TraceOptions{Filter: q.Filter, Payload: api.TailPayload})
	defer t.Close()
	select {
	case <-s.Forwarder.Synced():
		api.Listening(ctx)
	case <-ctx.Done():
	}
	for {
		messages, missed := t.Read(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if missed > 0 {
			if err := yield(api.TailEvent{Missed: missed}); err != nil {
				return err
			}
		}
		for _, m := range messages {
			if err := yield(api.TailEvent{
				Topic: m.Topic, Payload: m.Payload, Size: m.Size, QoS: int(m.QoS), Retain: m.Retain, Publisher: m.Publisher,
				Expiry: m.Expiry, Properties: explore.DecodeProperties(m.Properties),
				At: s.Store.Wall(m.At.UnixMilli()), // the step has cluster time, which stops while the cluster is down
			}); err != nil {
				return err
			}
		}
	}
}

// topicRatesRequest asks a member for its clients' publish rates on the levels below the topic prefix Under.
type topicRatesRequest struct {
	Under string `json:"under"`
	Limit int    `json:"limit"`
}

type topicRatesResponse struct {
	Rates    []broker.TopicRate `json:"rates"`
	Measured int64              `json:"measured_ms"`
	Other    float64            `json:"other"`
	More     bool               `json:"more"`
}

func (s *Service) localTopicRates(_ context.Context, r topicRatesRequest) (topicRatesResponse, error) {
	rates, measured, other, more := s.Broker.TopicRates(r.Under, r.Limit)
	return topicRatesResponse{rates, measured.Milliseconds(), other, more}, nil
}

// maxPreviewBytes is how much of a retained payload a list of topics shows.
const maxPreviewBytes = 256

// Topics lists the levels below a topic prefix, with their retained messages and the sum of all members' rates.
func (s *Service) Topics(ctx context.Context, q api.TopicQuery) (list api.TopicList, err error) {
	if q.Under != "" {
		if err := topics.ValidTopic(q.Under); err != nil || !strings.HasSuffix(q.Under, "/") {
			return list, fault.Errorf(fault.Invalid, "under is %.80q: specify a topic prefix, up to a slash", q.Under)
		}
	}
	all := map[string]*api.Topic{}
	at := func(level string) *api.Topic {
		t := all[level]
		if t == nil {
			t = &api.Topic{Level: level, Topic: q.Under + level}
			all[level] = t
		}
		return t
	}
	list = api.TopicList{Under: q.Under, Items: []api.Topic{}}
	for _, a := range s.topicsRPC.CallAll(ctx, topicRatesRequest{q.Under, q.Limit}) {
		if a.Err != nil {
			continue // the overview reports members that are down
		}
		for _, r := range a.Out.Rates {
			t := at(r.Level)
			t.Rate += r.Messages
			t.Bytes += r.Bytes
			t.Below = t.Below || r.Below
		}
		list.Measured = max(list.Measured, a.Out.Measured)
		list.Uncounted += a.Out.Other
		list.More = list.More || a.Out.More
	}
	kept := 0
	err = s.Store.RetainedLevels(q.Under, func(level string, m *session.Message, below bool) bool {
		if kept++; kept > q.Limit {
			list.More = true
			return false
		}
		t := at(level)
		t.Below = t.Below || below
		if m != nil {
			t.Exists, t.Payload = true, m.Payload[:min(len(m.Payload), maxPreviewBytes)]
		}
		return true
	})
	for _, t := range all {
		list.Items = append(list.Items, *t)
	}
	slices.SortFunc(list.Items, func(a, b api.Topic) int { return cmp.Compare(a.Level, b.Level) })
	if len(list.Items) > q.Limit {
		list.Items, list.More = list.Items[:q.Limit], true
	}
	return list, err
}

// Routes returns one page of the topic filters for which nodes receive QoS 0 messages over the mesh.
func (s *Service) Routes(ctx context.Context, q api.RouteQuery) (api.Page[api.Route], error) {
	part, total := strings.ToLower(q.Search), 0
	found := []api.Route{}
	for filter, nodes := range s.Forwarder.AllRoutes() {
		if listing.ContainsFold(filter, part) && (q.Node == "" || slices.Contains(nodes, q.Node)) {
			total++
			if filter > q.Cursor {
				slices.Sort(nodes)
				found = append(found, api.Route{Filter: filter, Nodes: nodes})
			}
		}
	}
	slices.SortFunc(found, func(a, b api.Route) int { return cmp.Compare(a.Filter, b.Filter) })
	page := firstRoutePage(found, q.Limit, api.PageBytes(ctx, api.ListBytes))
	page.Total = &total
	return page, nil
}

// firstRoutePage returns the first page of all, with at most limit routes and about maxBytes of filters.
func firstRoutePage(all []api.Route, limit, maxBytes int) api.Page[api.Route] {
	last := ""
	for i, route := range all {
		if i == limit || maxBytes <= 0 {
			return api.Page[api.Route]{Items: all[:i], Next: last}
		}
		last, maxBytes = route.Filter, maxBytes-len(route.Filter)
	}
	return api.Page[api.Route]{Items: all}
}

// PublishReport publishes a message like Publish, and reports for whom it was delivered, queued or dropped.
func (s *Service) PublishReport(ctx context.Context, m api.Message) (api.PublishReport, error) {
	if err := s.checkMessage(ctx, &m); err != nil {
		return api.PublishReport{}, err
	}
	return s.Explorer.Report(ctx, m, func() (fsm.Result, error) { return s.proposeMessage(ctx, m) })
}

// checkProperties refuses properties that would make a subscriber reject the packet, or that exceed maxBytes.
func checkProperties(p *api.MessageProperties, maxBytes int) error {
	if p == nil {
		return nil
	}
	texts := []string{p.ContentType, p.ResponseTopic}
	for _, u := range p.UserProperties {
		texts = append(texts, u.Name, u.Value)
	}
	for _, text := range texts {
		if len(text) > math.MaxUint16 || !utf8.ValidString(text) || strings.ContainsRune(text, 0) {
			return fault.Errorf(fault.Invalid, "the property %.80q cannot be sent: use at most 65,535 bytes of UTF-8 without U+0000", text)
		}
	}
	if err := topics.ValidTopic(p.ResponseTopic); err != nil && p.ResponseTopic != "" {
		return fault.Errorf(fault.Invalid, "response topic %.80q cannot be used: the %w", p.ResponseTopic, err)
	}
	if len(p.CorrelationData) > math.MaxUint16 {
		return fault.Errorf(fault.Invalid, "the correlation data has %d bytes: use at most 65,535", len(p.CorrelationData))
	}
	if size := len(encodeProperties(p)); size > maxBytes {
		return fault.Errorf(fault.Invalid, "the properties have %d bytes: limits.max_packet_size leaves %d beside the payload", size, maxBytes)
	}
	return nil
}

// encodeProperties returns the wire form of properties that checkProperties accepts.
func encodeProperties(p *api.MessageProperties) (wire []byte) {
	if p == nil {
		return nil
	}
	if p.ContentType != "" {
		wire = codec.AppendContentType(wire, p.ContentType)
	}
	if p.ResponseTopic != "" {
		wire = codec.AppendResponseTopic(wire, p.ResponseTopic)
	}
	if len(p.CorrelationData) > 0 {
		wire = codec.AppendCorrelationData(wire, p.CorrelationData)
	}
	for _, u := range p.UserProperties {
		wire = codec.AppendUserProperty(wire, u.Name, u.Value)
	}
	return wire
}
