package alarm

import (
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/units"
)

// SharedBacklog describes the queues that hold the same messages, so that ending one of them frees little or nothing.
type SharedBacklog struct {
	Count int `json:"count"`
	// Named has the sessions that have been away the longest, and then some connectors and share groups.
	Named []fsm.QueueHolder `json:"named"`
	// Commands list all of them.
	Commands []string `json:"commands"`
}

// findSharedBacklog returns nil if the command of describeQueue frees at least half of what q takes of a space.
func findSharedBacklog(q *fsm.LargeQueue, space QueueSpace) *SharedBacklog {
	set := &q.Held
	awayFor, _ := units.ParseDuration(roundAbsence(set.AwayFor)) // It is valid.
	holders := q.SharedBy(space.contains, func(h fsm.QueueHolder) bool {
		switch {
		case q.ID.Connector != "" || q.ID.Group != "":
			return h.ID == q.ID
		case set.Client != "":
			return h.ID.Session == set.Client
		}
		return set.Since != 0 && h.AwayFor >= awayFor && h.ID.Tenant == set.Tenant && (set.User == "" || h.User == set.User)
	})
	if holders == nil {
		return nil
	}
	sessions := slices.DeleteFunc(slices.Clone(holders), func(h fsm.QueueHolder) bool { return h.ID.Session == "" })
	others := slices.DeleteFunc(holders, func(h fsm.QueueHolder) bool { return h.ID.Session != "" })
	b := &SharedBacklog{
		Count: len(sessions) + len(others),
		Named: slices.Concat(sessions[:min(len(sessions), maxNamedDevices)], others[:min(len(others), maxNamedDevices)]),
	}
	if len(sessions) > 0 {
		b.Commands = append(b.Commands, commandToList(sessions))
	}
	if slices.ContainsFunc(others, func(h fsm.QueueHolder) bool { return h.ID.Connector != "" }) {
		b.Commands = append(b.Commands, "mqcluster connector list")
	}
	if slices.ContainsFunc(others, func(h fsm.QueueHolder) bool { return h.ID.Group != "" }) {
		b.Commands = append(b.Commands, "mqcluster share list")
	}
	return b
}

// commandToList returns a command whose output includes all the sessions, which are sorted by their absence.
func commandToList(sessions []fsm.QueueHolder) string {
	last, flags := sessions[len(sessions)-1], ""
	if !slices.ContainsFunc(sessions, func(h fsm.QueueHolder) bool { return h.ID.Tenant != last.ID.Tenant }) {
		flags = tenantFlag(last.ID.Tenant)
	}
	if last.AwayFor >= time.Second {
		flags += "--away-for " + roundAbsence(last.AwayFor) + " "
	}
	return "mqcluster session list " + flags + "--sort bytes"
}

// describe names the queues that share the backlog of q. The remedy has no command that ends one.
func (b *SharedBacklog) describe(q *fsm.LargeQueue, policy *auth.Policy) (who, remedy phrase) {
	var names phrase
	for i, h := range b.Named {
		set := fsm.SessionSet{Client: h.ID.Session, User: h.User, Since: h.Since}
		if name, _ := describeQueue(&fsm.LargeQueue{ID: h.ID, Held: set}, policy); i == 0 {
			names = name
		} else {
			names = say("%s; %s", names, name)
		}
	}
	if more := b.Count - len(b.Named); more > 0 {
		names = say("%s; and %d more", names, more)
	}
	count := plural(b.Count, "queue", "queues")
	if q.IsSample {
		count = say("at least %s", count)
	}
	return say("%s: %s", count, names), say("A message is stored once, so its space returns only when all the queues that hold it have read it or ended. "+
		"Before you end any, see which are still needed (%s).", listOf(b.Commands))
}

// DescribeBacklog says in English which sessions hold a backlog and what to do, for mqcluster doctor.
func DescribeBacklog(q *fsm.LargeQueue) (who, remedy string) {
	owner, action := describeQueue(q, nil)
	if shared := findSharedBacklog(q, QueueSpace{}); shared != nil {
		owner, action = shared.describe(q, nil)
	}
	return owner.en, action.en
}
