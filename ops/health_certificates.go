package ops

import (
	"fmt"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/alarm"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// checkOwnCerts describes a certificate that this node has failed to renew, or returns "". blocks means that the node is
// therefore not ready. Files that the operator provides do not count, because all nodes usually share them.
func (op *Operator) checkOwnCerts() (problem string, blocks bool) {
	c := op.invalidCert()
	if c.Until.IsZero() {
		return "", false
	}
	what, remedy := "certificate", "a voter renews it itself, and another node must join again"
	if c.ForClients {
		what, remedy = "certificate for clients", "see the server log"
	}
	problem = fmt.Sprintf("the node's %s is valid from %s to %s, but its clock shows %s: correct the clock if it is wrong; otherwise %s",
		what, c.From.UTC().Format(time.RFC3339), c.Until.UTC().Format(time.RFC3339), c.Clock.UTC().Format(time.DateOnly), remedy)
	return problem, blocksClients(c, op.othersValid.Load(), op.Config().Listeners)
}

// blocksClients reports whether clients are better off without a node that has an invalid certificate: either another node
// has a valid one, or every listener presents an expired one. A site that still works is never taken off its load balancer.
func blocksClients(c alarm.InvalidCert, othersValid bool, listeners []config.Listener) bool {
	presents := func(l config.Listener) bool { return l.Secure() && l.TLS.CertFile == "" }
	switch {
	case !c.ForClients:
		return othersValid
	case !slices.ContainsFunc(listeners, presents):
		return false
	}
	return othersValid || c.Clock.After(c.Until) && !slices.ContainsFunc(listeners, func(l config.Listener) bool { return !presents(l) })
}

// hasOtherValidNode reports whether the node self has an invalid certificate, and another could take its clients. If
// its mesh certificate has expired, the others do not answer, but it has seen in the handshake whether theirs have.
func hasOtherValidNode(self string, members []*logpb.Member, reports []nodeStatus) bool {
	i := slices.IndexFunc(members, func(m *logpb.Member) bool { return m.Node == self })
	if i < 0 || reports[i].InvalidCert.Until.IsZero() {
		return false
	}
	cannotAsk := !reports[i].InvalidCert.ForClients
	for j, r := range reports {
		isValid := r.InvalidCert == alarm.InvalidCert{}
		if m := members[j]; isValid && m.Incarnation != 0 && !m.Witness && (r.Ready || cannotAsk && r.Now == 0) {
			return true
		}
	}
	return false
}

// invalidCert describes the certificate that this node has failed to renew. It is zero if there is none.
func (op *Operator) invalidCert() alarm.InvalidCert {
	leaf, forClients := op.Authority.InvalidCert()
	if leaf == nil {
		return alarm.InvalidCert{}
	}
	return alarm.InvalidCert{ForClients: forClients, From: leaf.NotBefore, Until: leaf.NotAfter, Clock: time.Now()}
}
