//go:build linux

package cluster

import (
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// wantNoHarm requires that the site has had no will, and no disconnect but at the given nodes.
func wantNoHarm(t *testing.T, s *harness.Site, event string, stopped ...*harness.Node) {
	t.Helper()
	harm := s.TakeHarm()
	for _, n := range stopped {
		delete(harm.Disconnects, n.ID)
	}
	if harm.Wills > 0 || len(harm.Disconnects) > 0 || harm.Wait > harness.RecoveryTime {
		t.Errorf("%s: %+v", event, harm)
	}
}

func TestRollingRestartPublishesNoWill(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		s := c.StartSite(harness.SiteOptions{Devices: 60, Period: 10 * time.Second, ScriptPause: time.Second, Balancer: true})
		for _, n := range c.Nodes {
			n.Restart()
			c.WaitWhole()
			time.Sleep(20 * time.Second) // A device moves several times within drain.grace.
			wantNoHarm(t, s, "the restart of "+n.ID, n)
		}
		time.Sleep(time.Minute) // outlasts drain.grace, after which a false will would be published
		wantNoHarm(t, s, "the end of the grace period")
		s.Finish()
	})
}
