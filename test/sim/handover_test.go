package sim

import (
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"net"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// protoHandOver carries one question for the end of a client's connection, which the
// nodes of the program ask over HTTP/2.
const protoHandOver = "handover"

type handOverAnswer struct {
	Release []byte // nil for none
	Failed  string
}

var errDown = errors.New("the node is down")

// handOver is the broker's EndForTakeover on another node. The broker waits 1 s for it, a fifth of the default lease. Where
// waits are judged in leases, that time is scaled down with the lease too.
func (p *process) handOver(ctx context.Context, node string, t broker.Takeover) (*logpb.Release, error) {
	if !p.c.isDegraded.Load() {
		return p.askForHandOver(ctx, node, t)
	}
	ctx, cancel := context.WithTimeout(ctx, lease/5)
	defer cancel()
	release, err := p.askForHandOver(ctx, node, t)
	if err != nil && ctx.Err() != nil {
		return nil, nil // The broker would try again after an error, which it does not after its own timeout.
	}
	return release, err
}

func (p *process) askForHandOver(ctx context.Context, node string, t broker.Takeover) (*logpb.Release, error) {
	up := false
	for _, m := range p.store.Members() {
		up = up || m.Node == node && m.Incarnation != 0
	}
	if !up {
		return nil, errDown
	}
	conn, err := port{p}.Dial(ctx, node, protoHandOver)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	var a handOverAnswer
	if err := errors.Join(gob.NewEncoder(conn).Encode(t), gob.NewDecoder(conn).Decode(&a)); err != nil {
		return nil, fmt.Errorf("ask %s: %w", node, err)
	}
	if a.Failed != "" {
		return nil, errors.New(a.Failed)
	}
	if a.Release == nil {
		return nil, nil
	}
	r := new(logpb.Release)
	return r, proto.Unmarshal(a.Release, r)
}

func (p *process) serveHandOver(conn net.Conn) {
	defer conn.Close()
	var r broker.Takeover
	if gob.NewDecoder(conn).Decode(&r) != nil {
		return
	}
	ctx, cancel := context.WithCancel(p.ctx)
	defer cancel()
	p.wg.Go(func() {
		_, _ = conn.Read(make([]byte, 1)) // until who asked is gone, or has its answer
		cancel()
	})
	var a handOverAnswer
	rel, err := p.broker.EndForTakeover(ctx, r)
	if err == nil && rel != nil {
		a.Release, err = proto.Marshal(rel)
	}
	if err != nil {
		a.Failed = err.Error()
	}
	_ = gob.NewEncoder(conn).Encode(a) // who asked may be gone
}

// The nodes of the program have five times as long for their last steps, and for their
// leases.
const (
	passTime  = time.Second
	drainTime = 2 * time.Second
)

// passLead has another node lead, if one does so in time.
func (p *process) passLead() {
	for until := time.Now().Add(passTime); time.Now().Before(until); time.Sleep(10 * time.Millisecond) {
		if leader, ok := p.consensus.Leader(); ok && leader != p.name {
			return
		}
		if p.consensus.IsLeader() && p.consensus.TransferLeadership() != nil {
			return
		}
	}
}
