package bridge

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/client"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// probeTimeout limits the checks that a dry run makes after its login.
const probeTimeout = 8 * time.Second

// DryRun logs in to the remote broker and describes what it found. It publishes only a migration's tests.
//
// It uses a random client ID, so that a running bridge stays connected. If that is refused, permissions may
// depend on the client ID, so it uses the bridge's own and leaves that session unchanged.
func (b *Bridge) DryRun(ctx context.Context) (findings []error, err error) {
	var as string
	l, err := b.login(ctx, client.RandomIDOptions())
	if (errors.Is(err, errLogin) || errors.Is(err, errNoConnack)) && b.clientID() != "" {
		l, err = b.login(ctx, client.ConnectOptions{ClientID: b.clientID()})
		as = " as " + b.clientID()
	}
	if err != nil {
		return nil, err
	}
	defer b.disconnect(ctx, l)
	version := "3.1.1"
	if l.Version == codec.Version5 {
		version = "5"
	}
	findings = []error{fmt.Errorf("%w%s", fault.FoundBroker.New(version), as)}
	switch {
	case l.SessionPresent: // This is the bridge's own session, whose packet IDs are in use.
		return findings, nil
	case b.Migration != nil:
		return findings, testDeliveryOn(ctx, l, b.Spec.Topics)
	}
	warning, err := b.probeRemote(l)
	if warning != nil {
		findings = append(findings, warning)
	}
	return findings, err
}

// probeRemote tries QoS 2 and the subscriptions, as setUp would. A refused subscription is only a warning,
// because the bridge runs without it, and may be granted it under its own client ID.
func (b *Bridge) probeRemote(l *remoteConn) (warning, err error) {
	l.SetTimeout(probeTimeout / 2)
	began := time.Now()
	until := func(kind byte, sent error) (frame []byte, err error) {
		for err = sent; err == nil || errors.Is(err, client.ErrTruncated); {
			if time.Since(began) > probeTimeout {
				return nil, os.ErrDeadlineExceeded
			}
			if frame, err = l.ReadPacket(); err == nil && codec.FrameType(frame) == kind {
				return frame, nil
			}
		}
		return nil, err
	}
	if l.Version != codec.Version5 && sendsQoS2(b.Spec) {
		_, err := until(codec.TypePubcomp, l.Write(codec.AppendAck(nil, l.Version, codec.TypePubrel, 1, 0)))
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return fault.BridgeQoS2Ignored.New(), nil
		} else if err != nil {
			return nil, fmt.Errorf("%w when it %s", errRemoteClosed, qos2ProbeStep)
		}
	}
	for _, g := range groupOverlapping(b.Spec.Subscriptions(spec.In)) {
		s := g.Subscription
		s.QoS, s.RetainHandling = min(s.QoS, l.MaxQoS), 2
		answer, err := until(codec.TypeSuback, l.Subscribe(1, s))
		if err != nil {
			return fault.BridgeSubscriptionIgnored.New(s.Filter, s.QoS), nil //nolint:nilerr // see above
		}
		if qos, refusal := client.GrantedQoS(answer); refusal != nil {
			warning = fault.BridgeSubscriptionRefused.New(s.Filter, refusal)
		} else if qos < g.QoS && warning == nil {
			warning = fault.BridgeQoSLowered.New(qos, s.Filter, g.QoS)
		}
	}
	return warning, nil
}
