package migrate

import (
	"fmt"
	"maps"
	"slices"

	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/migrate/mosquitto"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// Report says what became of each line of Mosquitto's files, and how to configure the nodes.
type Report struct {
	Lines    []mosquitto.Note `json:"lines"`
	Fragment string           `json:"mqcluster_yaml"`
	Settings []string         `json:"commands,omitempty"` // commands that change cluster settings
	Stricter []StricterLimit  `json:"stricter_limits"`
	DryRun   bool             `json:"dry_run"`
	Taken    map[string]int   `json:"taken,omitempty"` // numbers of new objects, by kind
	// Denied are the subjects whose rules cannot be imported.
	Denied []string `json:"denied,omitempty"`
	// Written are the files of --write-config.
	Written []string `json:"written,omitempty"`
}

// NewReport returns a report with the suggested configuration. AddOutcomes completes it.
func (p *Plan) NewReport() *Report {
	return &Report{Fragment: p.configFragment(), Settings: p.settingCommands(), Stricter: p.stricterLimits()}
}

// AddOutcomes adds to a report what was imported and what was not. Call it once, after any Send.
func (p *Plan) AddOutcomes(r *Report) {
	p.mergeTenantReports()
	r.Lines, r.Taken = append(p.notes, p.outcomes...), p.imported
	r.Denied = slices.Sorted(maps.Keys(p.denied))
}

// StricterLimit is a limit that is stricter with the suggested configuration than in the imported Mosquitto.
type StricterLimit struct {
	Limit     string `json:"limit"`
	Here      string `json:"here"`
	Mosquitto string `json:"mosquitto"`
}

const noLimit = "no limit"

// stricterLimits lists the main limits that are stricter than Mosquitto's. docs/reference/limits.md has all.
func (p *Plan) stricterLimits() (all []StricterLimit) {
	add := func(is bool, limit, here, there string) {
		if is {
			all = append(all, StricterLimit{limit, here, there})
		}
	}
	theirs, ours := p.cfg.Limits, config.Defaults().Limits
	add(theirs.MaxPacketSize < 0, "limits.max_packet_size", config.DefaultPacketSize.String()+", lower on nodes with little memory", "no limit; 2 MB since version 2.1")
	add(theirs.PacketSizeCapped, "limits.max_packet_size", config.Size(theirs.MaxPacketSize).String()+", the maximum allowed value", "more")
	add(true, "limits.max_subscriptions", fmt.Sprint(ours.MaxSubscriptions, " per session"), noLimit)
	add(true, "limits.topic_levels", fmt.Sprint(topics.MaxLevels), "200")
	add(true, "limits.retained_rate", fmt.Sprint(ours.RetainedRate, " retained messages per second per client"), noLimit)
	add(theirs.MaxInflight == 0 || theirs.MaxInflight > ours.ReceiveMaximum, "limits.receive_maximum", fmt.Sprint(ours.ReceiveMaximum), "set by max_inflight_messages")
	all = append(all, limitsWithoutEquivalent("limits.connect_timeout", "abuse.user_failures", "abuse.address_failures", "abuse.scan_limit")...)
	for _, k := range fsm.SettingKeys() {
		switch k.Key {
		case "queue.total_bytes":
			add(true, k.Key, "a third of the volume", noLimit)
		case "retained.max_bytes":
			add(true, k.Key, k.Default, noLimit)
		}
	}
	add(true, "a full queue", "a session drops its oldest messages", "drops the newest messages")
	add(true, "shared subscriptions", "1000 groups per filter", noLimit)
	add(true, "reserved topics", "clients cannot publish under $presence, $refused, $connect, $history, $alarms and $CONTROL, regardless of ACL rules", "ordinary topics, except $CONTROL")
	add(len(p.users)+len(p.tenants) > 0 || p.usesCertIdentity(), "a client ID that is in use by another user's connection or session",
		"refused until that session is removed with mqcluster session end", "the client takes over the session")
	add(true, "a last will on a topic that the client may not publish to", "the connection is refused", "the client connects, but its last will is not published")
	return all
}

// limitsWithoutEquivalent returns the defaults of configuration keys that Mosquitto has no setting for.
func limitsWithoutEquivalent(names ...string) (all []StricterLimit) {
	for _, k := range config.Keys() {
		if slices.Contains(names, k.Name) {
			all = append(all, StricterLimit{k.Name, k.Default, "no such setting"})
		}
	}
	return all
}
