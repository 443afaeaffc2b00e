package alarm

import (
	"path"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/alarm/prose"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/moment"
	"github.com/mqcluster/mqcluster/internal/units"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

const (
	queuesNearLimit = "queues_near_limit"
	tenantQuota     = "tenant_quota"

	// The cluster's alarm is critical once less than criticalTimeLeft is left. More than maxTimeLeft is not mentioned.
	criticalTimeLeft = time.Hour
	maxTimeLeft      = 90 * 24 * time.Hour
)

// alarm returns the alarm about the space.
func (s QueueSpace) alarm(level string, text phrase) api.Alarm {
	about := ""
	if s.InMessages {
		about = "queue.total_messages"
	}
	switch {
	case s.Protected && s.Tenant != "":
		level, about = api.AlarmWarning, path.Join(s.Tenant, "share_groups", about)
	case s.Protected:
		about = path.Join("connectors", about)
	case s.Tenant != "":
		return newAlarm(api.AlarmWarning, tenantQuota, "", s.Tenant+"/"+fsm.QuotaQueueBytes, text)
	}
	return newAlarm(level, queuesNearLimit, "", about, text)
}

func (s QueueSpace) name() phrase {
	switch {
	case s.Protected && s.Tenant != "":
		return say("the room for the share groups of tenant %s", s.Tenant)
	case s.Protected:
		return say("the room for the park's connectors and share groups")
	case s.Tenant != "":
		return say("the quota of tenant %s", s.Tenant)
	case s.InMessages:
		return say("queue.total_messages")
	}
	return say("queue.total_bytes")
}

// isSpaceAlarm reports whether an alarm comes from a SpaceWatch.
func isSpaceAlarm(kind, about string) bool {
	return kind == queuesNearLimit || kind == tenantQuota && strings.HasSuffix(about, "/"+fsm.QuotaQueueBytes)
}

func (s QueueSpace) amount(n uint64) phrase {
	if s.InMessages {
		return plural(int64(n), "message", "messages")
	}
	return say("%s", units.Size(n).Rounded())
}

func spaceAlarms(f Inputs) (all []api.Alarm) {
	for _, s := range f.Fleet.Space {
		if !s.Undecided {
			all = append(all, s.alarm(f.Policy))
		} else if rec := f.Records.Active()[recordKey(new(s.Space.alarm(api.AlarmWarning, phrase{})))]; rec != nil {
			all = append(all, unconfirmedAlarm(rec))
		}
	}
	return all
}

// unconfirmedAlarm returns a recorded alarm whose condition is not seen now. One about space loses its recorded text: the queue
// that it names may be healthy by now, and the command would delete it.
func unconfirmedAlarm(rec *logpb.Alarm) api.Alarm {
	a := FromRecord(rec)
	if isSpaceAlarm(rec.Kind, rec.About) {
		text := say("The space for queues was running out earlier. The leader is checking whether that is over.")
		a.Level, a.Text, a.TextZH, a.Count, a.Devices = api.AlarmWarning, text.en, text.zh, 0, nil
	}
	return a
}

func (s *SpaceShortage) alarm(policy *auth.Policy) api.Alarm {
	limit, level, left := s.Space.name(), api.AlarmWarning, phrase{}
	if s.Used < s.Limit && s.isFullWithin(maxTimeLeft, s.Growth) {
		left = say(", and will fill it in about %s", roughDuration(time.Duration(float64(s.Limit-s.Used)/s.Growth)*time.Second))
	}
	if s.isFullWithin(criticalTimeLeft, s.Growth) {
		level = api.AlarmCritical
	}
	text := say("Queued messages take %d%% of %s (%s)%s. When it is full, messages are dropped or refused.", 100*s.Used/s.Limit, limit, s.Space.amount(s.Limit), left)
	if s.Queue == nil {
		return withRemedy(s.Space.alarm(level, text), listQueues())
	}
	size := s.Space.amount(s.Queue.Held.Size)
	if s.Shared != nil {
		who, remedy := s.Shared.describe(s.Queue, policy)
		a := withRemedy(s.Space.alarm(level, say("%s A backlog of %s is shared by %s.", text, size, who)), remedy)
		for _, h := range s.Shared.Named {
			a.Queues = append(a.Queues, queueNames(h.ID)...)
		}
		return a
	}
	owner, remedy := describeQueue(s.Queue, policy)
	if s.isFullWithin(2*spaceHorizon, s.Growth) {
		text = say("%s The backlog that grows, now %s, is that of %s.", text, size, owner)
	} else {
		text = say("%s The largest backlog, %s, is that of %s.", text, size, owner)
	}
	a := withRemedy(s.Space.alarm(level, text), remedy)
	a.Queues = queueNames(s.Queue.ID)
	if client := s.Queue.Held.Client; client != "" && s.Queue.ID.Group == "" {
		a.Count, a.Devices = 1, []string{client}
	}
	return a
}

// queueNames returns the api.Alarm.Queues for a backlog. Refused messages have none: they stay when the reader recovers.
func queueNames(id fsm.QueueID) []string {
	switch {
	case id.Refused:
	case id.Connector != "":
		return []string{fsm.ConnectorClient(id.Connector)}
	case id.Group != "":
		return []string{"$share/" + id.Group}
	case id.Session != "":
		return []string{id.Session}
	}
	return nil
}

func listQueues() phrase {
	return say("Find the largest queues, and end those that are not needed (mqcluster session list --sort bytes).")
}

// describeQueue names the owner of a backlog, and says how to end it.
func describeQueue(q *fsm.LargeQueue, policy *auth.Policy) (owner, remedy phrase) {
	id := q.ID
	switch group := prose.LastArgument(id.Group, "GROUP"); {
	case id.Connector != "" && id.Refused:
		return say("the refused messages of connector %s", id.Connector), say("Retry them, or discard them (mqcluster %s refused --clear %s).", "connector", id.Connector)
	case id.Connector != "":
		return say("connector %s", id.Connector),
			say("Make it deliver (mqcluster connector show %s), or remove it with its messages (mqcluster connector remove --force %[1]s).", id.Connector)
	case id.Group != "" && id.Refused:
		return say("the refused messages of share group %s", named(id.Group)), say("Retry them, or discard them (mqcluster %s refused --clear %s).", "share", group)
	case id.Group != "" && q.Held.Client != "":
		return say("share group %s", named(id.Group)), say("Start its workers, or discard its messages (mqcluster share purge %s).", group)
	case id.Group != "":
		return say("share group %s", named(id.Group)), say("Speed up its workers, or add more (mqcluster share show %s).", group)
	}
	return describeSessions(&q.Held, q.IsSample, policy), remedyForSessions(&q.Held)
}

// describeSessions says how many the sessions are, whose they are, and since when they are offline.
func describeSessions(set *fsm.SessionSet, isSample bool, policy *auth.Policy) phrase {
	who := plural(set.Count, "session", "sessions")
	if isSample {
		who = say("at least %s", who)
	}
	switch {
	case set.Client != "":
		who = say("session %s", namedDevice(policy, set.Client, set.User))
	case set.User != "":
		who = say("%s of user %s", who, named(set.User))
	case set.Tenant != "":
		who = say("%s of tenant %s", who, named(set.Tenant))
	}
	switch since := moment.FromMillis(set.Since).UTC().Format(time.RFC3339); {
	case set.Since == 0:
		return say("%s, connected but behind", who)
	case set.Client != "":
		return say("%s, offline since %s", who, since)
	default:
		return say("%s, all offline, the first since %s", who, since)
	}
}

// DescribeSessions returns the English of describeSessions and of remedyForSessions, for mqcluster doctor.
func DescribeSessions(set *fsm.SessionSet) (who, remedy string) {
	return describeSessions(set, false, nil).en, remedyForSessions(set).en
}

// remedyForSessions gives the command that ends the sessions.
func remedyForSessions(set *fsm.SessionSet) phrase {
	switch {
	case set.Client != "" && set.Since == 0:
		return say("Speed up its client, or discard its messages (mqcluster session purge %s).", clientArguments(set.Client))
	case set.Client != "":
		return say("Bring its client back, or end the session (mqcluster session end %s).", clientArguments(set.Client))
	case set.Since == 0:
		return listQueues()
	}
	flags := tenantFlag(set.Tenant)
	if set.User != "" {
		flags += "--user " + prose.Argument(set.User, "USER") + " "
	}
	return say("See whether they are abandoned (mqcluster session list --state offline %s), and if so, end them (mqcluster session end %[1]s).",
		flags+"--away-for "+roundAbsence(set.AwayFor))
}

// roundAbsence rounds d down to a value for --away-for. It is at least a second, which has passed when the command is run.
func roundAbsence(d time.Duration) string {
	rounded := "1s"
	for _, step := range []string{"1m", "10m", "1h", "6h", "1d", "7d", "30d"} {
		if length, _ := units.ParseDuration(step); d >= length { // The steps are valid.
			rounded = step
		}
	}
	return rounded
}

func tenantFlag(tenant string) string {
	if tenant == "" {
		return ""
	}
	return "--tenant " + tenant + " "
}

// clientArguments returns the arguments with which a command names a session.
func clientArguments(stored string) string {
	tenant, client := tenancy.SplitClientID(stored)
	return tenantFlag(tenant) + prose.LastArgument(client, "CLIENT")
}
