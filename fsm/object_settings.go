package fsm

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/units"
)

// NoLimit is the value in Limits of a limit on the size of queues whose setting is 0.
const NoLimit = math.MaxInt64

// Limits holds the parsed values of the cluster settings, most of which limit queues. The leader enforces
// those within about a second, by proposing Trim commands. A queue is trimmed to slightly below its limit,
// so that it does not exceed it again at once.
type Limits struct {
	// MaxMessages and MaxBytes limit one session's queue. A message counts once for each filter that matches.
	MaxMessages, MaxBytes uint64
	// MaxAge is the age at which a queued message is dropped; 0 means never.
	MaxAge time.Duration
	// TotalMessages and TotalBytes limit what a node stores for all sessions. Each message counts once.
	TotalMessages, TotalBytes uint64
	// RetainedBytes is the size of the retained messages on a node's disk at which new topics get none.
	RetainedBytes uint64
	// QueueQoS0 enables queueing QoS 0 messages for offline sessions.
	QueueQoS0 bool
	// Scram enables SCRAM-SHA-256 logins, and the storage of the password verifiers that they need.
	Scram bool
	// SparkplugAware enables the retained copies of Sparkplug birth messages.
	SparkplugAware bool
	// EMQX enables EMQX's $queue/ subscriptions and client events.
	EMQX bool
	// Presence says whether connects and disconnects are published: "off", "on" or "retained".
	Presence string
	// DeviceMaxAge (0: none) and DeviceMaxBytes limit the device events, MaxDevices the device records.
	DeviceMaxAge               time.Duration
	DeviceMaxBytes, MaxDevices uint64
	// These define the alarm about offline devices: see WatchedRoles.
	OfflineAfter                    time.Duration
	OfflineRoles, OfflineThresholds string
	OfflineByUser                   string
	// Overlap is the value of SettingOverlap.
	Overlap string
	// SysScope says what the $SYS/broker topics count: "node", or SysScopeCluster.
	SysScope string
	// DelayedMessages and DelayedBytes limit the delayed messages that wait. One that is overdue by more than
	// DelayedMaxLate is set aside; 0 means never.
	DelayedMessages, DelayedBytes uint64
	DelayedMaxLate                time.Duration
	// PasswordMinLength and PasswordMaxAge apply to users with an api-* role; 0 means no limit.
	PasswordMinLength int
	PasswordMaxAge    time.Duration
	// AuditMaxAge is the age up to which audit records are kept beyond their usual number.
	AuditMaxAge time.Duration
}

// DefaultLimits returns the limits of a cluster in which no setting was changed.
func DefaultLimits() Limits { return limitsOf(nil) }

// needsLevelV070 reports whether a node of release 0.6.0 would ignore the setting, and drop or accept messages against it.
func needsLevelV070(c *logpb.SettingPut) bool {
	sizes := []string{"queue.max_bytes", "queue.max_messages", settingTotalBytes, "queue.total_messages"}
	return c.GetKey() == settingFullQueues || c.GetValue() == "0" && slices.Contains(sizes, c.GetKey())
}

// SettingKey describes a cluster setting.
type SettingKey struct {
	Key, Default string
	parse        settingParser
	Help         string
}

// A settingParser checks a value, writes it to the Limits that it was made for, and returns its
// canonical text. That is the value itself if all releases that know the setting can read it.
type settingParser func(value string) (canonical string, err error)

// SettingVoters is the key of the setting for the maximum number of Raft voters. Only the leader acts on it.
const SettingVoters = "cluster.voters"

// SettingKeys returns the descriptions of all cluster settings, sorted by key.
func SettingKeys() []SettingKey { return settingKeys(new(Limits)) }

// settingKeys returns the settings with parsers that write to l.
func settingKeys(l *Limits) []SettingKey {
	const oddVoters = "must be 3 or 5: an even number of voters tolerates no more failures than one voter fewer"
	return []SettingKey{
		{"alarms.offline_after", "15m", l.parseOfflineAfter,
			"how long a device of alarms.offline_roles can be offline before it raises an alarm, such as 90s or 2d"},
		{"alarms.offline_by_user", noOfflineRoles, rolesSetting(&l.OfflineByUser),
			"those of the watched roles in which a user counts as one device, because it changes its client ID, or none"},
		{"alarms.offline_roles", noOfflineRoles, rolesSetting(&l.OfflineRoles),
			"comma-separated roles whose devices raise an alarm when they stay offline, or none; * stands for all users without another watched role"},
		{"alarms.offline_thresholds", noOfflineRoles, l.parseOfflineThresholds,
			"further roles whose devices raise an alarm, each after its own time offline, such as valve=5m,meter=26h, or none"},
		{"audit.max_age", "0", l.parseAuditMaxAge,
			"age up to which the audit log keeps changes and logins beyond the newest 10,000: at least 180d, or 0 to keep only those"},
		{"auth.scram", "off", switchSetting(&l.Scram),
			"whether clients may log in with SCRAM-SHA-256: on or off; when on, a second hash of each password is stored, " +
				"which is faster to crack than argon2id if the state is stolen"},
		{SettingBackupCAKey, "off", switchSetting(new(bool)),
			"whether scheduled backups include the CA key: on or off; without the key, a restore locks out devices and loses " +
				"connector secrets; init and restore turn this on"},
		{SettingBackupHistory, "off", switchSetting(new(bool)),
			"whether backups include the history segments: on or off; without them, a restore loses all but the newest " +
				"recorded messages; init and restore turn this on"},
		{"clock.after_outage", "hold", choiceSetting(new(string), errors.New("must be hold or follow"), "hold", "follow"),
			"whether the time during which all nodes are down counts towards expiry: hold (it does not) or follow (it does)"},
		{SettingVoters, "5", choiceSetting(new(string), errors.New(oddVoters), "3", "5"),
			"maximum number of voters: 3 or 5; additional nodes are non-voting"},
		{"compatibility.emqx", "off", switchSetting(&l.EMQX),
			"whether $queue/FILTER is a shared subscription, and EMQX's connected and disconnected events are published " +
				"under $SYS/brokers/: on or off"},
		{"delayed.max_bytes", "256MiB", sizeSetting(&l.DelayedBytes, 1),
			"maximum bytes of delayed messages that wait; further ones are refused"},
		{"delayed.max_late", "5m", ageSetting(&l.DelayedMaxLate, true),
			"how long after its due time a delayed message is still published, for example after an outage; a later one waits for an operator; 0 means no limit"},
		{"delayed.max_messages", "100000", countSetting(&l.DelayedMessages, "message count"),
			"maximum number of delayed messages that wait; further ones are refused"},
		{"devices.max", "250000", countSetting(&l.MaxDevices, "number of devices"),
			"maximum number of device records; devices that connected only once are dropped first"},
		{"devices.max_age", "30d", ageSetting(&l.DeviceMaxAge, true),
			"age at which device events, and the records of client IDs that connected once without a persistent session, are " +
				"dropped, such as 90d; 0 means never"},
		{"devices.max_bytes", "1GiB", sizeSetting(&l.DeviceMaxBytes, MinHistoryBytes),
			"maximum bytes of device events on each node; the oldest events are dropped first"},
		{settingPasswordMaxAge, "0", ageSetting(&l.PasswordMaxAge, true),
			"age at which a user with an api-* role must change its password to log in to the dashboard, such as 90d; 0 means never"},
		{SettingPasswordMinLength, "0", l.parsePasswordMinLength,
			"minimum number of characters in the password of a user with an api-* role; it never applies to devices"},
		{"presence", presenceOff,
			withBooleans(choiceSetting(&l.Presence, errors.New("must be off, on or retained"), presenceOff, presenceOn, presenceRetained)),
			"whether client connects and disconnects are published to $presence/CLIENT: off, on or retained"},
		{"queue.max_age", "0", ageSetting(&l.MaxAge, false),
			"age at which queued messages are dropped, such as 7d; 0 means never"},
		{"queue.max_bytes", "0", orNoLimit(&l.MaxBytes, sizeSetting(&l.MaxBytes, 0)),
			"maximum bytes queued for one session or share group, whose oldest messages are then dropped; 0 means no limit"},
		{"queue.max_messages", "0", orNoLimit(&l.MaxMessages, countSetting(&l.MaxMessages, "message count")),
			"maximum messages queued for one session or share group, whose oldest messages are then dropped; 0 means no limit"},
		{"queue.qos0", "off", switchSetting(&l.QueueQoS0),
			"whether QoS 0 messages are queued for offline clients: on or off; when on, they go through the Raft log"},
		{settingTotalBytes, "0", orNoLimit(&l.TotalBytes, sizeSetting(&l.TotalBytes, 0)),
			"maximum bytes that a node stores for all queues; the largest sessions then lose their oldest messages, and connectors " +
				"and share groups refuse new ones; 0 means no limit. Once the cluster runs, the default is a third of the volume above storage.low"},
		{"queue.total_messages", "0", orNoLimit(&l.TotalMessages, countSetting(&l.TotalMessages, "message count")),
			"maximum messages that a node stores for all queues, with the same effect as queue.total_bytes; 0 means no limit"},
		{"retained.max_bytes", "32GiB", sizeSetting(&l.RetainedBytes, 1),
			"maximum bytes of retained messages on a node's disk; beyond this limit, messages for new topics are not retained"},
		{"sparkplug.aware", "off", switchSetting(&l.SparkplugAware),
			"whether Sparkplug birth messages are retained under $sparkplug/certificates/: on or off; off deletes them"},
		{SettingOverlap, "single",
			choiceSetting(&l.Overlap, errors.New("must be separate or single"), OverlapSeparate, "single"),
			"what a client gets if subscriptions with identifiers overlap: separate (one copy for each identifier, which " +
				"Node-RED needs) or single (one copy with all identifiers); a new cluster's default is separate"},
		{"sys.scope", "node", choiceSetting(&l.SysScope, errors.New("must be node or cluster"), "node", SysScopeCluster),
			"what the $SYS/broker/ topics count: node (the subscriber's node) or cluster (all nodes, like a single Mosquitto)"},
	}
}

// CanonicalSetting checks a value that a user submits, and returns the text to store for it, such as
// 168h for 7d. Older nodes read that text with the same meaning. An invalid value is returned as it is.
func CanonicalSetting(key, value string) (string, error) {
	var keys []string
	for _, k := range SettingKeys() {
		if k.Key == key {
			canonical, err := k.parse(value)
			if err != nil {
				return value, fault.SettingInvalid.New(key, value, err)
			}
			return canonical, nil
		}
		keys = append(keys, k.Key)
	}
	return value, fault.SettingUnknown.New(key, strings.Join(keys, ", "))
}

// CheckSetting returns an error unless the value is valid and already in the form that is stored.
func CheckSetting(key, value string) error {
	canonical, err := CanonicalSetting(key, value)
	if canonical != value {
		return fmt.Errorf("%s: older nodes cannot read %q: use %s", key, value, canonical)
	}
	return err
}

// limitsOf reads the limits from stored settings. A value that is invalid or not canonical counts
// as the default, because older nodes cannot read it and all nodes must apply the same limits.
func limitsOf(settings map[string]string) (l Limits) {
	for _, k := range settingKeys(&l) {
		v, ok := settings[k.Key]
		if !ok {
			v = k.DefaultIn(settings)
		}
		if canonical, err := k.parse(v); err != nil || canonical != v {
			_, _ = k.parse(k.Default) // TestSettingDefaults checks that the defaults are valid.
		}
	}
	return l
}

func choiceSetting(to *string, problem error, choices ...string) settingParser {
	return func(v string) (string, error) {
		if *to = v; !slices.Contains(choices, v) {
			return "", problem
		}
		return v, nil
	}
}

func switchSetting(to *bool) settingParser {
	return withBooleans(func(v string) (string, error) {
		*to = v == "on"
		return choiceSetting(new(string), fault.ValueNotSwitch.New(), "on", "off")(v)
	})
}

// withBooleans lets parse read true as on, and false as off. Only on and off are canonical.
func withBooleans(parse settingParser) settingParser {
	return func(v string) (string, error) {
		switch strings.ToLower(v) {
		case "true":
			v = "on"
		case "false":
			v = "off"
		}
		return parse(v)
	}
}

func countSetting(to *uint64, what string) settingParser {
	return func(v string) (_ string, err error) {
		if *to, err = strconv.ParseUint(v, 10, 63); err != nil || *to == 0 {
			return "", fault.ValueNotCount.New(what)
		}
		return v, nil
	}
}

// orNoLimit lets the setting that parse writes to to be 0, which stands for NoLimit.
func orNoLimit(to *uint64, parse settingParser) settingParser {
	return func(v string) (canonical string, err error) {
		if v != "0" {
			if canonical, err = parse(v); err != nil || *to != 0 {
				return canonical, err
			}
		}
		*to = NoLimit
		return "0", nil
	}
}

func sizeSetting(to *uint64, minSize units.Size) settingParser {
	return func(v string) (string, error) {
		size, err := units.ParseSize(v)
		if err != nil {
			return "", fault.ValueNotSize.New()
		}
		if size < minSize {
			return "", fault.ValueTooSmall.New(minSize.Rounded())
		}
		*to = uint64(size)
		return size.Canonical(v), nil
	}
}

// ageSetting returns a parser for a maximum age: 0, or at least a second. Older nodes read 0 and the units of
// time.ParseDuration. If storesDays is set, they also read up to 65535 whole days.
func ageSetting(to *time.Duration, storesDays bool) settingParser {
	return func(v string) (_ string, err error) {
		if *to, err = units.ParseDuration(v); err != nil || *to != 0 && *to < time.Second {
			return "", fault.ValueNotAge.New()
		}
		_, hoursErr := time.ParseDuration(v)
		_, daysErr := strconv.ParseUint(strings.TrimSuffix(v, "d"), 10, 16)
		switch {
		case *to == 0:
			return "0", nil
		case hoursErr == nil, storesDays && daysErr == nil:
			return v, nil
		}
		return units.FormatHours(*to), nil
	}
}

// applySettingPut changes a cluster setting. An empty value restores the default.
func (ot *objectTable) applySettingPut(c *logpb.SettingPut) {
	was, presence, aware := ot.limits.QueueQoS0, ot.limits.Presence, ot.limits.SparkplugAware
	if c.Value == "" {
		delete(ot.settings, c.Key)
		ot.batch.del(namedKey(keySetting, c.Key))
		ot.disown(Object{KindSetting, c.Key})
	} else {
		ot.settings[c.Key] = c.Value
		ot.batch.set(namedKey(keySetting, c.Key), []byte(c.Value))
	}
	ot.batch.emit(Event{Kind: EventSetting})
	ot.effects.reloadLimits()
	ot.histories.enforceStreamSize(ot.histories.streams.byID[DeviceStream])
	ot.effects.syncRetainedPresence(presence)
	ot.syncSparkplugAware(aware)
	if c.Key == settingPasswordMaxAge {
		ot.startPasswordAges()
	}
	switch on := ot.limits.QueueQoS0; {
	case on && !was:
		ot.effects.enableQoS0Queues()
	case was && !on:
		ot.effects.disableQoS0Queues()
	}
}

func (st *state) reloadLimits() {
	st.limits = limitsOf(st.objects.settings)
	st.updateVisible(func(t *visibleState) {
		t.limits, t.noTopicAliases = st.limits, st.objects.settings[SettingNoTopicAliases] != ""
		t.fullQueues = fullQueuesIn(st.objects.settings)
	})
	st.timers.loadSessionLimit(st)
	st.devices.watched = st.limits.WatchedRoles()
	st.histories.updateDeviceStreamLimits()
	st.histories.streams.fittedOpen = headBytesIn(st.objects.settings)
}

// Limits returns the parsed values of the current cluster settings. It does not block.
func (s *Store) Limits() Limits { return s.visible.Load().limits }

// Settings returns a copy of the stored cluster settings. A setting that is absent has its default.
func (s *Store) Settings() map[string]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.state.objects.settings)
}

// SettingBackupCAKey says whether scheduled backups include the CA key. Init and restore
// turn it on. It is off in older clusters, whose backup key may have been shared widely.
const SettingBackupCAKey = "backup.ca_key"

// SettingBackupHistory says whether backups include the history segments. Its default is on
// after init and restore. It is off in older clusters, whose backup targets may be too small.
const SettingBackupHistory = "backup.history"

// SettingOverlap says how many copies of a message a client gets if subscriptions with identifiers overlap. Its
// default is OverlapSeparate in a new cluster. Older clusters keep the single copy that their clients expect.
const SettingOverlap, OverlapSeparate = "subscriptions.overlap", "separate"

// SysScopeCluster is the value of the setting sys.scope with which the $SYS/broker topics count all nodes.
const SysScopeCluster = "cluster"

// SettingNoTopicAliases is a record that a new cluster has, and whose value is ignored. Some client libraries lose track
// of topic aliases when they reconnect, so the nodes then offer none unless they are configured to.
const SettingNoTopicAliases = "limits.topic_alias_maximum" + DefaultSuffix

// DefaultTopicAliases returns how many topic aliases a node offers if its configuration does not say. It does not block.
func (s *Store) DefaultTopicAliases() int {
	const beforeV050 = 64
	if s.visible.Load().noTopicAliases {
		return 0
	}
	return beforeV050
}

// SeparateCopies reports whether clients get one copy for each subscription identifier. It is false while any
// member is too old to store the states of such copies. It does not block.
func (s *Store) SeparateCopies() bool {
	t := s.visible.Load()
	return t.limits.Overlap == OverlapSeparate && t.level >= levelV040
}
