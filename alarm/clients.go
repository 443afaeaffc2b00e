package alarm

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/problems"
)

const (
	clientsRefused  = "clients_refused"
	messagesDropped = "messages_dropped"
	clientIDFlaps   = "client_id_flaps"
	auditLost       = "audit_lost"
	consumerStalled = "consumer_stalled"
)

// minStrangerAttempts is how many refused connections to the mesh port raise an alarm.
const minStrangerAttempts = 20

// clientAlarms returns the alarms about problems of clients: one per reason, however many clients it affects.
func clientAlarms(nodes []NodeStatus, policy *auth.Policy) (all []api.Alarm) {
	var merged []problems.Trouble
	for _, n := range nodes {
		for _, t := range n.Troubles {
			merged = problems.MergeTrouble(merged, t)
		}
	}
	// The causes of one reason share a record. The first is recorded, so that must be the one that affects the most.
	slices.SortStableFunc(merged, func(a, b problems.Trouble) int {
		return cmp.Or(strings.Compare(a.Reason, b.Reason), len(b.Whom)-len(a.Whom))
	})
	for i, t := range merged {
		checkTrouble(func(level, kind, format string, args ...any) {
			symptom, count := say("%s%s.", say(format, args...), affectedNames(&t, policy)), len(t.Whom)
			symptom.en = strings.ToUpper(symptom.en[:1]) + symptom.en[1:]
			if isFirst := len(all) == 0 || all[len(all)-1].Reason != t.Reason; isFirst && kind == clientsRefused {
				if others := otherRefusals(&t, merged[i+1:]); len(others.Whom) > 0 {
					symptom = say("%s Other causes keep out %d more%s.", symptom, len(others.Whom), affectedNames(&others, policy))
					count += len(others.Whom)
				}
			}
			a := withRemedy(newAlarm(level, kind, "", "", symptom), say("Remedy: %s (mqcluster problems).", remedyOf(&t)))
			a.Reason, a.Since, a.Count = t.Reason, t.Since, count
			if !t.Addresses {
				a.Devices = slices.DeleteFunc(slices.Clone(t.Names), func(name string) bool { return name != sanitize(name) })
			}
			all = append(all, a)
		}, &t)
	}
	slices.SortStableFunc(all, func(a, b api.Alarm) int { return strings.Compare(a.Kind, b.Kind) })
	return all
}

// otherRefusals returns the further clients that keep being refused for the same reason as first, but with another cause.
// rest is sorted by reason.
func otherRefusals(first *problems.Trouble, rest []problems.Trouble) problems.Trouble {
	others := []problems.Trouble{{Reason: first.Reason}}
	for _, t := range rest {
		if t.Reason != first.Reason {
			break
		}
		if t.IsPersistent() {
			t.What, t.Whom = "", slices.DeleteFunc(slices.Clone(t.Whom), func(w uint32) bool { return slices.Contains(first.Whom, w) })
			t.Names = slices.DeleteFunc(slices.Clone(t.Names), func(name string) bool { return slices.Contains(first.Names, name) })
			others = problems.MergeTrouble(others, t)
		}
	}
	return others[0]
}

// checkTrouble raises the alarm, if any, for a problem of clients, such as refusals or dropped messages.
func checkTrouble(add func(level, kind, format string, args ...any), t *problems.Trouble) {
	affected := plural(len(t.Whom), "device", "devices")
	if t.Addresses {
		affected = plural(len(t.Whom), "address", "addresses")
	} else if t.Reason == problems.ShareFull || t.Reason == problems.ShareEnded || t.Reason == problems.ShareFailed {
		affected = plural(len(t.Whom), "share group", "share groups")
	}
	level, what := api.AlarmWarning, causeOf(t)
	if t.Reason == problems.NoConnect || t.Kind == problems.KindProtocol && t.Reason != "listener_proxy" {
		level = api.AlarmNotice // it may be a port scanner
	}
	switch {
	case t.Reason == problems.ShareRefused, t.Reason == problems.ShareFailed && !t.IsPersistent(): // see checkShareGroups
	case t.Reason == problems.ShareAbandoned, t.Reason == problems.ShareUnreadable: // likewise
	case t.Reason == problems.QueueAged: // the operator has declared such messages useless
	case t.Reason == problems.AckSkipped, t.Reason == problems.WindowStuck: // a message that fails again raises an alarm
	case t.Reason == problems.LeftUnfinished && t.Last.Sub(t.Since) < time.Minute: // as during a failover
	case t.Reason == problems.NotAcknowledging, t.Reason == problems.LeftUnfinished:
		add(api.AlarmWarning, consumerStalled, "messages do not get through to %s (%s)", affected, what)
	case t.Reason == problems.Panic:
		add(api.AlarmCritical, "panic", "%s", what)
	case t.Reason == problems.MeshRefused && t.Count >= minStrangerAttempts:
		add(level, "mesh_stranger", "%s", what)
	case t.Reason == problems.ShareFailed:
		add(level, shareFailing, "the workers of %s keep disconnecting while they process a message", affected)
	case t.Reason == problems.DelayedOverdue: // see delayedAlarms
	case t.Reason == problems.DelayedLate:
		add(level, messagesDropped, "%s of %s not published (%s)", plural(t.Count, "message", "messages"), affected, what)
	case t.Kind == problems.KindQueue:
		add(level, messagesDropped, "%s dropped for %s (%s)", plural(t.Count, "message", "messages"), affected, what)
	case t.Kind == problems.KindDuplicateID:
		add(level, clientIDFlaps, "%s repeatedly connected and took over an existing connection, which happens when two devices share a client ID", plural(len(t.Whom), "client ID", "client IDs"))
	case t.Reason == "syslog":
		add(level, auditLost, "%s", what)
	case t.Reason == problems.WaitedForCluster: // they are being admitted, as fast as the cluster can
	case t.Reason == problems.QoS2Repeated: // some libraries retransmit without DUP, which loses nothing
	case t.Reason == problems.SingleCopy: // most clients understand such messages, and none was refused
	case t.Reason == problems.EMQXOff, t.Reason == problems.EMQXTopic: // the filters are valid, and may be meant as they are
	case t.Reason == problems.QueueRefusing: // see refusingAlarms
	case t.Reason == problems.TenantFlood: // the tenant's own alarm covers it
	case t.Kind == problems.KindNode: // the node's own alarm covers it
	case !t.IsPersistent(), t.Reason == "message_rate", t.Reason == "byte_rate", t.Reason == "busy":
	case len(t.Whom) == 1:
		add(level, clientsRefused, "%s is being refused, %s", affected, what)
	default:
		add(level, clientsRefused, "%s are being refused, %s", affected, what)
	}
}

// causeOf returns the cause of t in both languages, or only in English if it has no translation. The Chinese quotes an
// unusual cause of a failed handshake after a general one.
func causeOf(t *problems.Trouble) phrase {
	if zh, known := chineseCauses[t.What]; known {
		return phrase{t.What, zh}
	}
	cause := verbatim(t.What)
	if t.Kind == problems.KindTLS {
		cause.zh = "TLS 握手失败：" + cause.zh
	}
	return cause
}

// remedyOf returns the remedy of t. The Chinese text refers to the Problems page, which translates remedies. The
// dashboard links to that page instead of showing the remedy, which it finds by the words before it.
func remedyOf(t *problems.Trouble) phrase {
	return phrase{t.Remedy, "见仪表盘的“问题”页面"}
}

// affectedNames lists a few of the affected clients after a colon. It is empty if none has a name.
func affectedNames(t *problems.Trouble, policy *auth.Policy) phrase {
	var names []phrase
	for _, n := range t.Names {
		if n != "" {
			names = append(names, namedDevice(policy, n, t.Users[n]))
		}
	}
	if len(names) == 0 {
		return phrase{}
	}
	return say(": %s", someOf(names, len(t.Whom)))
}

// authBackendAlarms returns one alarm per authentication backend that is down, however many nodes report it.
func authBackendAlarms(o *api.Overview, nodes []NodeStatus) (all []api.Alarm) {
	where, why := map[string][]string{}, map[string]string{}
	for i, n := range nodes {
		for name, err := range n.SourcesDown {
			where[name], why[name] = append(where[name], o.Nodes[i].Node), err
		}
	}
	for _, name := range slices.Sorted(maps.Keys(where)) {
		all = append(all, newAlarm(api.AlarmWarning, "source_down", "", name, say(
			"Authentication backend %s cannot be used from %s: %s. Users with a cached password can log in until auth.sources.max_age "+
				"has passed; all its other logins are refused. Fix the backend, then check it with mqcluster source test.",
			name, listOf(where[name]), explain(why[name], fault.Coded{}))))
	}
	return all
}
