package bridge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/wakeup"
	"github.com/mqcluster/mqcluster/mqtt/client"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

const (
	responseTimeout = time.Minute
	// After qos2SubackTimeout, a broker that answers pings is assumed to ignore QoS 2 SUBSCRIBEs, like AWS IoT.
	qos2SubackTimeout = 10 * time.Second
	// drainTimeout limits how long outgoing messages wait for incoming ones.
	drainTimeout = 30 * time.Second
)

var errNoResponse = fault.BridgeSilent.New()

// setUp brings the remote session's subscriptions and retained messages up to date, before any queued message
// is sent. It records what the remote broker refuses in r.problem, and continues with the rest.
func (r *Relay) setUp(ctx context.Context) error {
	was := r.RemoteState()
	// The session of a restored migration may have been ended when it was finished. The old broker has then
	// lost nothing, and must not be sent the retained messages of the backup.
	lost := was != nil && !r.link.SessionPresent && (r.Migration == nil || !IsRestored(was))
	if r.filters, r.drained = slices.Clone(was.GetFilters()), !r.link.SessionPresent; lost {
		r.OnSessionLost()
	}
	if i := slices.Index(r.filters, copyingFilter); i >= 0 {
		r.copying, r.filters = true, slices.Delete(r.filters, i, i+1)
	}
	r.progress.init(was, lost)
	if err := r.probeQoS2(ctx); err != nil {
		return err
	}
	if was == nil && r.link.SessionPresent {
		if err := r.releaseRemoteIDs(ctx); err != nil {
			return err
		}
	}
	if err := r.checkSample(ctx, was != nil && !lost); err != nil {
		return err
	}
	if err := r.subscribeAll(ctx, was); err != nil {
		return err
	}
	if err := r.resendRetained(ctx); err != nil {
		return err
	}
	// After this, a disconnect can be attributed to the messages that follow.
	return r.pingAndWait(ctx)
}

// saveState saves the remote session's filters and the resend progress in the Raft log, if they have changed.
func (r *Relay) saveState(ctx context.Context) error {
	now := &logpb.Remote{
		Cluster: r.link.cluster, Filters: slices.Clone(r.filters),
		RetainedUpTo: r.progress.upTo.Load(), Restore: r.progress.mustResendAll(),
	}
	if r.copying {
		now.Filters = append(now.Filters, copyingFilter)
	}
	if was := r.RemoteState(); was != nil && proto.Equal(was, now) {
		return nil
	}
	return r.SaveRemoteState(ctx, now)
}

// subscribeAll subscribes to the incoming rules, even in a resumed session, whose first connection may have
// been lost before its SUBSCRIBE. It unsubscribes from old filters last, so that an edit leaves no gap.
func (r *Relay) subscribeAll(ctx context.Context, was *logpb.Remote) error {
	r.initial.connectedBefore, r.initial.newSession = was != nil, was == nil || !r.link.SessionPresent
	// A migration leaves retained messages to checkRetained, unless the local ones are about to be resent.
	checked := r.Migration != nil && !r.progress.mustResendAll()
	subs := r.Spec.Subscriptions(spec.In)
	for i := range subs {
		if checked && r.Migration.repeated {
			subs[i].RetainHandling = 2
		} else if r.copying && subs[i].RetainHandling == 1 {
			subs[i].RetainHandling = 0
		}
	}
	groups := groupOverlapping(subs)
	if err := r.swapFilters(ctx, groups); err != nil {
		return err
	}
	wanted, granted, err := r.subscribeGroups(ctx, groups, was.GetFilters())
	if err != nil {
		return err
	}
	for _, filter := range r.filters {
		if slices.Contains(wanted, filter) {
			continue
		}
		if _, err := r.awaitResponse(ctx, codec.TypeUnsuback, responseTimeout, r.link.Unsubscribe(r.spareIDs[0], filter)); err != nil {
			return err
		}
	}
	r.swap.oldFilters.Store(nil)
	if r.filters = wanted; granted == 0 && len(r.outSubs) == 0 {
		return r.problem // No message could cross in either direction.
	}
	if r.initial.hasFilters() {
		if _, err := r.drainRemote(ctx); err != nil {
			return err
		}
	}
	if checked {
		r.initial.wanted = nil
	}
	if err := r.fetchDroppedRetained(ctx); err != nil {
		return err
	}
	r.initial.stopExpecting()
	return r.saveState(ctx)
}

// subscribeGroups subscribes to each group, or to its fallback. It returns the filters requested, and how
// many were granted. had lists the filters of earlier connections.
func (r *Relay) subscribeGroups(ctx context.Context, groups []filterGroup, had []string) (asked []string, granted int, err error) {
	// Save a filter before subscribing to it, or a failure could leave it on the remote broker forever.
	for _, g := range groups {
		if asked = append(asked, g.Filter); !slices.Contains(r.filters, g.Filter) {
			r.filters = append(r.filters, g.Filter)
		}
	}
	if err := r.saveState(ctx); err != nil {
		return nil, 0, err
	}
	for _, g := range groups {
		refusal, err := r.subscribe(ctx, g.Subscription, slices.Contains(had, g.Filter))
		if err != nil {
			return nil, 0, err
		}
		if refusal == nil {
			granted++
			continue
		}
		if r.problem = fault.BridgeSubscriptionRefused.New(g.Filter, refusal); !g.isRuleFilter() {
			r.problem = fmt.Errorf("%w; that filter combines overlapping topic lines, whose messages may now arrive twice", r.problem)
		}
		more, n, err := r.subscribeGroups(ctx, g.fallback(), had)
		if err != nil {
			return nil, 0, err
		}
		asked, granted = append(asked, more...), granted+n
	}
	return asked, granted, nil
}

// subscribe sends one SUBSCRIBE and awaits the SUBACK. had means that an earlier connection had the filter.
func (r *Relay) subscribe(ctx context.Context, s session.Subscription, had bool) (refusal, err error) {
	old := r.link.Version != codec.Version5
	had = had && r.link.SessionPresent
	if had && s.QoS == 0 || r.progress.remoteBehind.Load() {
		s.RetainHandling = 0 // No queued message shows what has changed, so request the retained messages.
	}
	if old || s.WantsRetained(had) {
		if err := r.expectRetained(ctx, s.Filter); err != nil {
			return nil, err
		}
	}
	defer r.beginStep("was sent a subscription to " + s.Filter + ": check the permissions on that broker, and the QoS")(&err)
	want, timeout := s.QoS, responseTimeout
	if s.QoS = min(s.QoS, r.link.MaxQoS); old && s.QoS == 2 {
		timeout = qos2SubackTimeout
	}
	answer, err := r.awaitResponse(ctx, codec.TypeSuback, timeout, r.link.Subscribe(r.spareIDs[0], s))
	if errors.Is(err, errNoResponse) && timeout == qos2SubackTimeout {
		if err = r.pingAndWait(ctx); err == nil && len(r.responses) == 0 {
			s.QoS = 1
			err = r.link.Subscribe(r.spareIDs[0], s)
		}
		answer, err = r.awaitResponse(ctx, codec.TypeSuback, responseTimeout, err)
	}
	if err != nil {
		return nil, fmt.Errorf("subscribing to %s: %w", s.Filter, err)
	}
	qos, refusal := client.GrantedQoS(answer)
	if refusal == nil && s.WantsRetained(had) {
		r.initial.wanted = append(r.initial.wanted, s.Filter)
	}
	if qos = min(qos, s.QoS); refusal == nil && qos < want {
		r.problem = fault.BridgeQoSLowered.New(qos, s.Filter, want)
	}
	return refusal, nil
}

// expectRetained prepares for the retained messages that a SUBSCRIBE to filter will cause. They look like
// queued ones, so it drains the remote queue first.
func (r *Relay) expectRetained(ctx context.Context, filter string) error {
	if err := r.drainOnce(ctx); err != nil {
		return err
	}
	if !r.drainFailed {
		r.initial.expect(filter)
	}
	return nil
}

func (r *Relay) drainOnce(ctx context.Context) error {
	if r.drained {
		return nil
	}
	empty, err := r.drainRemote(ctx)
	r.drained, r.drainFailed = true, !empty
	return err
}

// drainRemote waits until the remote broker's queue for the bridge is empty, or for drainTimeout. MQTT has no
// packet for that, but a broker answers PINGREQ after all that its window let it send. A busy link is never
// idle, so after a second it is enough that the window is at most half full.
func (r *Relay) drainRemote(ctx context.Context) (empty bool, err error) {
	// Two rounds are needed, because a ping may overtake the acknowledgements that free the window.
	for began, calm := time.Now(), 0; calm < 2; {
		if time.Since(began) > drainTimeout {
			return false, nil
		}
		settled := r.received.Load() - int64(r.local.inflight.count())
		if err := r.pingAndWait(ctx); err != nil {
			return false, err
		}
		if n := r.received.Load() - settled; n == 0 || time.Since(began) > time.Second && n <= int64(r.link.ReceiveMaximum/2) {
			calm++
		} else {
			calm = 0
		}
		time.Sleep(2 * time.Millisecond)
	}
	return true, nil
}

// beginStep names the current step, for the error if the remote broker disconnects. Success clears it.
func (r *Relay) beginStep(step string) (done func(*error)) {
	r.currentStep.Store(&step)
	return func(err *error) {
		if *err == nil {
			r.currentStep.Store(nil)
		}
	}
}

// pingAndWait sends a PINGREQ to the remote broker, and blocks until its PINGRESP or responseTimeout.
func (r *Relay) pingAndWait(ctx context.Context) error {
	ticket, err := r.ping()
	if err != nil {
		return r.remote.wrapIOError(err)
	}
	defer wakeup.Signal(r.ponged) // This call may have taken the signal that another waits for.
	for late := time.After(responseTimeout); r.pongs.Load() < ticket; {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-late:
			return errNoResponse
		case <-r.ponged:
		}
	}
	return nil
}

// awaitResponse returns the next response of the given packet type. It fails at once if sendErr is not nil.
func (r *Relay) awaitResponse(ctx context.Context, kind byte, timeout time.Duration, sendErr error) ([]byte, error) {
	for late := time.After(timeout); sendErr == nil; {
		select {
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-late:
			return nil, errNoResponse
		case frame := <-r.responses:
			if codec.FrameType(frame) == kind {
				return frame, nil
			}
		}
	}
	return nil, cmp.Or(context.Cause(ctx), r.remote.wrapIOError(sendErr))
}

// dispatchResponse passes a PINGRESP, SUBACK or UNSUBACK to setUp, which sends one request at a time.
func (r *Relay) dispatchResponse(frame []byte) {
	if codec.FrameType(frame) == codec.TypePingresp {
		r.pongs.Add(1)
		wakeup.Signal(r.ponged)
	} else {
		trySend(r.responses, frame)
	}
}

func trySend[T any](c chan<- T, v T) {
	select {
	case c <- v:
	default:
	}
}
