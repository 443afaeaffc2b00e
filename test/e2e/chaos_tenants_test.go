//go:build linux

package e2e

import (
	"context"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
	"github.com/mqcluster/mqcluster/test/support/transcript"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
)

// startTenants adds two tenants, whose clients have equal IDs and topics.
func (l *crowd) startTenants() {
	n, turn := l.x.Nodes[0], 0
	for _, name := range []string{"acme", "beta"} {
		n.CLI("tenant", "set", name, "--yes")
		n.CLI("acl", "set", "--tenant", name, "*", "allow both #")
		_, err := n.TryCLI(name+"-password\n", "user", "add", name, "--tenant", name, "--stdin")
		setup.Must(l.x.T, err)
		ctx, cancel := context.WithTimeout(l.x.T.Context(), harness.Patience)
		t, err := transcript.StartTenant(ctx, l.x.run.Recorder, name, func() transcript.Endpoint {
			turn++
			e := l.at(turn, 5-byte(turn%2))
			e.Username, e.Password = name, name+"-password"
			return e
		}, l.minDelayed > 0)
		if cancel(); err != nil {
			l.x.T.Fatal(err)
		}
		l.tenants, l.others = append(l.tenants, t), append(l.others, t)
	}
}

// judgeTenants judges each tenant as if it were alone.
func (l *crowd) judgeTenants(p plan) {
	seconds := int(p.duration / time.Second)
	for _, t := range l.tenants {
		report := judge.Check(t.Events(), judge.Options{MinAcked: 2 * seconds, MinOwed: 2 * seconds, MinDelayed: l.minDelayed / 5, FaultGrace: gap / 2})
		if l.x.T.Logf("tenant %s: %s", t.Name, report); !report.OK() {
			l.x.T.Errorf("the clients of tenant %s complain", t.Name)
		}
	}
}
