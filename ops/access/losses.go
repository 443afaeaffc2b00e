package access

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/login"
	"github.com/mqcluster/mqcluster/mqtt/playback"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"github.com/mqcluster/mqcluster/ops/manifest"
)

// NodeLosses counts the devices that would lose access through a change, and lists the first ones.
type NodeLosses struct {
	Count int              `json:"count"`
	First []api.AccessLoss `json:"first"`
}

// These limit the response of one node: the clients listed, and the filters in each list of a client.
const (
	maxLosses      = 1000
	maxLossFilters = 10
)

// maxLossRequestBytes limits the request for a preview of lost access, after decompression.
const maxLossRequestBytes = 64 << 20

// PreviewLosses returns the devices that would lose access through c, and the nodes that did not respond. Every node
// checks its own clients, because only it knows how they logged in. This one also checks the devices that are offline.
func (s *Service) PreviewLosses(ctx context.Context, c *logpb.Apply) (all NodeLosses, unasked []string) {
	// Without hashes and compressed, the changes of 100,000 users fit into a request of the mesh.
	access := new(logpb.Apply)
	for _, change := range c.Changes {
		if change.Kind != fsm.KindUser && change.Kind != fsm.KindACL {
			continue
		}
		change = proto.CloneOf(change)
		change.Version = ""
		for _, it := range change.Items {
			if put := it.GetUserPut(); put.GetHash() != "" {
				put.Hash, put.Scram = new("another"), ""
			}
		}
		access.Changes = append(access.Changes, change)
	}
	if len(access.Changes) == 0 {
		return all, nil
	}
	var packed bytes.Buffer
	data, err := proto.Marshal(access)
	w := gzip.NewWriter(&packed)
	_, _ = w.Write(data) // writing to a buffer cannot fail
	if err = errors.Join(err, w.Close()); err != nil {
		return all, []string{s.Cluster.Node()}
	}
	for _, answer := range s.lossesRPC.CallAllWithin(ctx, 2*cluster.Timeout, packed.Bytes()) {
		if answer.Err != nil {
			unasked = append(unasked, answer.Node)
		}
		all.First, all.Count = append(all.First, answer.Out.First...), all.Count+answer.Out.Count
	}
	if s.addOfflineLosses(ctx, access, &all) != nil && !slices.Contains(unasked, s.Cluster.Node()) {
		unasked = append(unasked, s.Cluster.Node())
	}
	return all, unasked
}

// addOfflineLosses adds the devices that would lose access when they next connect, as far as their records and sessions
// tell. It does not compare passwords, because the records do not say how a device logs in.
func (s *Service) addOfflineLosses(ctx context.Context, c *logpb.Apply, all *NodeLosses) error {
	now, listed := s.Store.Objects(), 0
	next := now.PolicyAfter(c)
	return cmp.Or(s.Store.EachOfflineDevice(math.MaxInt64, func(d fsm.Device) bool {
		before, existed := now.Policy.User(d.User)
		if before.Disabled || before.Expired(time.Now()) || s.Store.IsSuperseded(d) {
			return true
		}
		client := login.AccessPreview{Who: d.Who()}
		if after, exists := next.User(d.User); existed && !exists {
			client.DisconnectReason = auth.ErrUnknownUser
		} else if after.Disabled {
			client.DisconnectReason = auth.ErrDisabled
		}
		filters := slices.Clone(d.IdleFilters)
		for _, sub := range s.Store.Session(d.Client).GetSubscriptions() {
			filters = append(filters, sub.Subscription.GetFilter())
		}
		if loss, is := accessLossOf(client, filters, now.Policy, next); is {
			loss.Node, loss.Offline = d.Node, true
			if all.Count, listed = all.Count+1, listed+1; listed <= maxLosses {
				all.First = append(all.First, loss)
			}
		}
		return ctx.Err() == nil
	}), ctx.Err())
}

// previewLocalLosses is this node's part of PreviewLosses. packed is a logpb.Apply, compressed with gzip.
func (s *Service) previewLocalLosses(ctx context.Context, packed []byte) (out NodeLosses, err error) {
	r, err := gzip.NewReader(bytes.NewReader(packed))
	if err != nil {
		return out, err
	}
	c := new(logpb.Apply)
	data, err := io.ReadAll(io.LimitReader(r, maxLossRequestBytes))
	if err = cmp.Or(err, proto.Unmarshal(data, c)); err != nil {
		return out, err
	}
	now := s.Store.Objects()
	next := now.PolicyAfter(c)
	clients := s.Auth.PreviewAccess(next, s.serialsRevokedBy(c))
	slices.SortFunc(clients, func(a, b login.AccessPreview) int { return cmp.Compare(a.ClientID, b.ClientID) })
	for _, client := range clients {
		if ctx.Err() != nil {
			return out, ctx.Err()
		}
		var filters []string
		for _, sub := range s.Broker.Subscriptions(client.ClientID) {
			filters = append(filters, sub.Filter)
		}
		if loss, is := accessLossOf(client, filters, now.Policy, next); is {
			loss.Node = s.Cluster.Node()
			if out.Count++; out.Count <= maxLosses {
				out.First = append(out.First, loss)
			}
		}
	}
	return out, nil
}

// serialsRevokedBy returns the serial numbers of the certificates that c revokes by removing their users.
func (s *Service) serialsRevokedBy(c *logpb.Apply) map[string]bool {
	revoked := map[string]bool{}
	for _, change := range c.Changes {
		if slices.ContainsFunc(change.Items, func(it *logpb.Item) bool { return it.GetUserRemove().GetRevokeCerts() }) {
			for _, cert := range s.Store.CertsOf(change.Name) {
				revoked[cert.Serial] = true
			}
		}
	}
	return revoked
}

func accessLossOf(client login.AccessPreview, subscriptions []string, now, next *auth.Policy) (loss api.AccessLoss, is bool) {
	loss = api.AccessLoss{Client: auth.Shorten(client.ClientID, manifest.MaxDetail), User: client.User}
	if client.DisconnectReason != nil {
		loss.Disconnected = disconnectCause(client.DisconnectReason)
		return loss, true
	}
	before, after := now.RightsOf(client.Who), next.RightsOf(client.Who)
	loss.Publish = before.PublishLost(after)
	for _, sub := range slices.DeleteFunc(slices.Clone(subscriptions), fsm.IsDeposit) {
		_, filter, _ := topics.SplitShared(sub)
		needs := []string{filter}
		if _, inner, err := playback.Split(sub); err == nil {
			needs = append(needs, inner)
		}
		isLost := func(f string) bool { return before.MaySubscribe(f) && !after.MaySubscribe(f) }
		if isLost(sub) || slices.ContainsFunc(needs, isLost) {
			loss.Subscribe = append(loss.Subscribe, sub)
			continue
		}
		for _, f := range needs {
			loss.Subscribe = append(loss.Subscribe, before.ReceiveLost(after, f)...)
		}
	}
	for _, filters := range []*[]string{&loss.Publish, &loss.Subscribe} {
		*filters = (*filters)[:min(len(*filters), maxLossFilters)]
		for i, filter := range *filters {
			(*filters)[i] = auth.Shorten(filter, manifest.MaxDetail)
		}
	}
	return loss, len(loss.Publish)+len(loss.Subscribe) > 0
}

// disconnectCause is the cause in the error of a refused login, without the remedy that follows it.
func disconnectCause(err error) string {
	if errors.Is(err, auth.ErrUnknownUser) {
		return "the user is removed"
	}
	text := strings.TrimPrefix(err.Error(), auth.ErrProof.Error()+": ")
	if remedy := strings.LastIndex(text, ": "); remedy > 0 {
		return text[:remedy]
	}
	return text
}
