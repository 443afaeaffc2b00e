package node

import (
	"context"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// publishSys updates the $SYS topics: the statistics of this node or of all under Mosquitto's names, and $SYS/cluster.
func (n *Node) publishSys(ctx context.Context) {
	st, nodes := n.operator.Stats.Sys(ctx, n.store.Limits().SysScope)
	counts := n.store.Counts()
	set := func(topic string, v any) { n.broker.SetSys("$SYS/"+topic, fmt.Append(nil, v)) }
	in, out := st.In, st.Out
	stored, storedBytes, _ := n.store.Stored()
	offline := int64(counts.Sessions - counts.Connected)
	for topic, v := range map[string]int64{
		"broker/clients/connected":          st.Connected,
		"broker/clients/active":             st.Connected,
		"broker/clients/maximum":            st.Peak,
		"broker/clients/total":              st.Connected + offline,
		"broker/clients/disconnected":       offline,
		"broker/clients/inactive":           offline,
		"broker/messages/received":          in,
		"broker/messages/sent":              out,
		"broker/publish/messages/received":  in,
		"broker/publish/messages/sent":      out,
		"broker/publish/messages/dropped":   st.Dropped,
		"broker/messages/stored":            stored,
		"broker/store/messages/count":       stored,
		"broker/store/messages/bytes":       storedBytes,
		"broker/bytes/received":             st.BytesIn,
		"broker/bytes/sent":                 st.BytesOut,
		"broker/subscriptions/count":        st.Subscriptions,
		"broker/shared_subscriptions/count": st.Shared,
		"broker/connections/refused":        st.Refused,
		"cluster/sessions":                  int64(counts.Sessions),
		"cluster/sessions/connected":        int64(counts.Connected),
		"cluster/subscriptions":             int64(counts.Subscriptions),
		"cluster/applied":                   int64(n.store.AppliedIndex()),
	} {
		set(topic, v)
	}
	connects := st.Connects + st.Refused
	now := time.Now()
	if nodes != n.loads.nodes { // The totals have jumped, so this interval has no rate.
		n.loads.nodes, n.loads.at = nodes, now
	}
	n.loads.update(now, map[string]int64{
		"messages/received": in, "messages/sent": out, "publish/received": in, "publish/sent": out, "publish/dropped": st.Dropped,
		"bytes/received": st.BytesIn, "bytes/sent": st.BytesOut, "connections": connects, "sockets": connects,
	}, func(topic, value string) { set(topic, value) })
	set("broker/version", "mqcluster version "+n.deps.Version)
	set("broker/uptime", strconv.Itoa(int(time.Since(n.started).Seconds()))+" seconds")
	leader, _ := n.cluster.Leader()
	set("cluster/leader", leader)
	set("cluster/id", n.identity.ClusterID())
	for _, m := range n.store.Members() {
		set("cluster/nodes/"+m.Node+"/state", upOrDown(m))
	}
}

func upOrDown(m *logpb.Member) string {
	if m.Incarnation == 0 {
		return "down"
	}
	return "up"
}

// sysLoads holds the moving averages of events per minute that Mosquitto publishes under $SYS/broker/load.
// It is not safe for concurrent use.
type sysLoads struct {
	at      time.Time
	nodes   int // how many nodes last includes
	last    map[string]int64
	average map[string][3]float64 // of 1, 5 and 15 minutes
}

// loadWindows returns the time constants of the exponential moving averages, in minutes.
func loadWindows() [3]int { return [3]int{1, 5, 15} }

// update advances the averages, given the running totals by name, and calls publish for each average. The
// first call only sets the baseline.
func (l *sysLoads) update(now time.Time, totals map[string]int64, publish func(topic, value string)) {
	minutes := now.Sub(l.at).Minutes()
	first := l.last == nil
	if first {
		l.average = map[string][3]float64{}
	}
	for name, n := range totals {
		average := l.average[name]
		for i, window := range loadWindows() {
			if !first && minutes > 0 {
				rate := float64(n-l.last[name]) / minutes
				average[i] = rate + math.Exp(-minutes/float64(window))*(average[i]-rate)
			}
			publish("broker/load/"+name+"/"+strconv.Itoa(window)+"min", strconv.FormatFloat(average[i], 'f', 2, 64))
		}
		l.average[name] = average
	}
	l.at, l.last = now, totals
}
