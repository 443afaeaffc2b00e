package broker

import (
	"net/netip"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/problems"
)

// A device that sleeps or loses its network takes over its own connection when it returns. That connection has been
// silent, and usually has the same address. So only two kinds of takeover suggest that two devices share a client ID:
// of a connection that was still active, which that connection reports, and of a silent one at another address,
// which the new connection reports. Package problems shows them once they repeat at one address.

// activeWithin is how recently a connection must have sent something to count as active. Most clients reconnect
// sooner, so each of two that share an ID is taken over within this time of its CONNECT.
const activeWithin = 5 * time.Second

// reportIfActive is called for a connection that has been taken over.
func (who *identity) reportIfActive(quiet time.Duration) {
	if quiet < activeWithin {
		who.reportProblem(problems.Report{Reason: problems.DuplicateID, User: who.user})
	}
}

// reportIfElsewhere is called for a connection that has ended the previous one. ended may be nil.
func (who *identity) reportIfElsewhere(previous fsm.Holder, ended *logpb.Release) {
	if isSilentTakeoverElsewhere(previous.Address, who.info.Remote, ended) {
		who.reportProblem(problems.Report{Reason: problems.DuplicateID, User: who.user, Detail: []any{"previous_address", previous.Address}})
	}
}

func isSilentTakeoverElsewhere(previous string, current netip.AddrPort, ended *logpb.Release) bool {
	if fsm.DisconnectReason(ended.GetReason()) != fsm.ReasonTakenOver || ended.GetQuietMs() < uint64(activeWithin.Milliseconds()) {
		return false
	}
	address, err := netip.ParseAddrPort(previous)
	return err == nil && problems.Source(address.Addr()) != problems.Source(current.Addr())
}
