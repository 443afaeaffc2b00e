package fsm_test

// This file must also compile in the tree of b515b8a, which wrote testdata/refusals.txt with it. So it uses only
// what that release exports. Any change to the log needs a new fixture: see testdata/README.md.

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// refusalLog writes a Raft log and applies it to a store.
type refusalLog struct {
	t            *testing.T
	store        *fsm.Store
	index, packs uint64
	results      []fsm.Result    // of the latest entry
	refusals     []loggedRefusal // in the order of the log
	report       []string        // what must be the same in every version
}

// loggedRefusal is the error of a command, and the code that the command is meant to cause.
type loggedRefusal struct {
	code string
	err  error
}

// applyRefusalLog applies a log in which every kind of refusal occurs, and reports what it leads to.
func applyRefusalLog(t *testing.T) *refusalLog {
	l := &refusalLog{t: t}
	fs := vfs.NewMem()
	l.check(l.openStore(fs).Close())
	l.storeBans(fs, 9999)
	l.store = l.openStore(fs)
	t.Cleanup(func() { l.check(l.store.Close()) })

	// The first name shows escaping, formatting and redaction. The second is cut by each precision, and by the
	// limit of an outcome.
	names := []string{`泵 "a\b" 100%d%s|{x} mqtt://u:pw@h` + "\u200b", strings.Repeat("长n", 300)}
	// Only a connector from before levelQueues has no counts, so the log begins below that level.
	l.startNode(14)
	for _, name := range names {
		version := l.accept(&logpb.ConnectorPut{Name: name})
		l.refuse("connector_uncounted", &logpb.ConnectorNote{Name: name, Version: version, Settlement: &logpb.Settlement{}})
		l.accept(&logpb.ConnectorRemove{Name: name})
	}
	l.startNode(19)
	l.refuseBans(names)
	for _, name := range names {
		l.refuseMissing(name)
		l.refuseUsersAndTokens(name)
		l.refuseSessions(name)
		l.refuseHistories(name)
		l.refuseCodes(name)
		l.refuseEnrolments(name)
		l.refuseRenewals(name)
		l.reportDigests()
	}
	l.putSettings()
	l.reportDigests()
	l.refuseAtLimits()
	l.reportDigests()
	return l
}

func (l *refusalLog) openStore(fs vfs.FS) *fsm.Store {
	store, err := fsm.Open(l.t.Context(), fsm.Config{Dir: "state", Node: "a", FS: fs, KeepDead: true}, fsm.Deps{
		Observe: func(events []fsm.Event) {
			for _, e := range events {
				if e.Kind == fsm.EventResult {
					l.results = append(l.results, e.Result)
				}
			}
		},
		Halt: l.check,
	})
	l.check(err)
	return store
}

// storeBans writes bans into a closed store. Through the log that takes half a minute, because each ban
// copies all the others.
func (l *refusalLog) storeBans(fs vfs.FS, n int) {
	names, err := fs.List("state")
	l.check(err)
	generation := names[slices.IndexFunc(names, func(name string) bool { return strings.HasPrefix(name, "state-") })]
	options := &pebble.Options{FS: fs, DisableWAL: true, ErrorIfNotExists: true, Logger: errorsOnly{pebble.DefaultLogger}}
	db, err := pebble.Open(fs.PathJoin("state", generation), options)
	l.check(err)
	for i := range n {
		ban := &logpb.Ban{Kind: "client", Value: fmt.Sprint("n", i)}
		value, err := proto.Marshal(ban)
		l.check(errors.Join(err, db.Set([]byte("Bclient\x00"+ban.Value), value, pebble.NoSync)))
	}
	l.check(errors.Join(db.Flush(), db.Close()))
}

// errorsOnly keeps Pebble's progress messages out of the test's output.
type errorsOnly struct{ pebble.Logger }

func (errorsOnly) Infof(string, ...any) {}

func (l *refusalLog) check(err error) {
	l.t.Helper()
	require.NoError(l.t, err)
}

func (l *refusalLog) reportf(format string, args ...any) {
	l.report = append(l.report, fmt.Sprintf(format, args...))
}

// reportDigests reports the digest of the state, which verify compares, and that of the entries, which the
// self-check compares. The latter also proves that both versions have applied the same bytes.
func (l *refusalLog) reportDigests() {
	state, err := l.store.Copy()
	l.check(err)
	d, err := state.Digest(func() error { return nil })
	l.check(errors.Join(err, state.Close()))
	var parts []byte
	for _, part := range d.Parts {
		parts = append(parts, part[:]...)
	}
	entries, known := l.store.EntryDigest(l.index)
	if !known || len(d.Faults) > 0 {
		l.t.Fatalf("the digest of the entries is known: %v; the state has the faults %q", known, d.Faults)
	}
	l.reportf("digests at %d: entries %016x, state %x of %d records and %d bytes",
		d.Index, entries, sha256.Sum256(parts), d.Records, d.Bytes)
}

func (l *refusalLog) applyEntry(e *logpb.Entry) {
	l.index++
	e.Stamp, l.results = 1_000_000+int64(l.index), nil
	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(e)
	l.check(err)
	l.store.Apply(&raft.Log{Index: l.index, Type: raft.LogCommand, Data: data})
}

func (l *refusalLog) startNode(level uint32) {
	up := &logpb.NodeUp{Node: "a", Store: "store-a", Nonce: fmt.Sprint(l.index), Level: level}
	l.applyEntry(&logpb.Entry{Command: &logpb.Entry_NodeUp{NodeUp: up}})
	l.packs = 0
}

func (l *refusalLog) applyItems(items ...*logpb.Item) {
	l.packs++
	pack := &logpb.Pack{Node: "a", Incarnation: l.store.Members()[0].Incarnation, Number: l.packs, Items: items}
	l.applyEntry(&logpb.Entry{Command: &logpb.Entry_Pack{Pack: pack}})
	if len(l.results) != len(items) {
		l.t.Fatalf("%d items have %d results", len(items), len(l.results))
	}
}

// commandItem puts a command into the field of an item that has its type.
func commandItem(command proto.Message) *logpb.Item {
	item := new(logpb.Item)
	fields := item.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		if field := fields.Get(i); field.Message() == command.ProtoReflect().Descriptor() {
			item.ProtoReflect().Set(field, protoreflect.ValueOfMessage(command.ProtoReflect()))
		}
	}
	return item
}

// accept applies commands that must succeed, and returns the position of the first.
func (l *refusalLog) accept(commands ...proto.Message) uint64 {
	l.t.Helper()
	var items []*logpb.Item
	for _, command := range commands {
		items = append(items, commandItem(command))
	}
	l.applyItems(items...)
	for _, r := range l.results {
		l.check(r.Err)
	}
	return uint64(l.results[0].Pos)
}

// storedOutcome applies a command that must be refused, and returns the outcome in its audit record.
func (l *refusalLog) storedOutcome(code string, command proto.Message) string {
	l.t.Helper()
	item := commandItem(command)
	item.By = &logpb.By{Actor: "tester", Node: "a", Operation: "test"}
	l.applyItems(item)
	var newest *logpb.Audit
	l.check(l.store.Audit(func(a *logpb.Audit) bool { newest = a; return false }))
	if r := l.results[0]; r.Err == nil || newest.GetPos() != uint64(r.Pos) {
		l.t.Fatalf("the command for %s ended with %v, and the newest audit record is %v", code, r.Err, newest)
	}
	l.refusals = append(l.refusals, loggedRefusal{code, l.results[0].Err})
	if text := newest.Outcome; len(text) > 250 { // A hash keeps the fixture small.
		return fmt.Sprintf("%.30s [%d bytes, %.8x]", text, len(text), sha256.Sum256([]byte(text)))
	}
	return newest.Outcome
}

// refuseAlone is for the commands that an Apply cannot contain.
func (l *refusalLog) refuseAlone(code string, command proto.Message) string {
	l.t.Helper()
	outcome := l.storedOutcome(code, command)
	l.reportf("%s: %s", code, outcome)
	return outcome
}

// refuse applies a command alone and inside an Apply. The second outcome is reported only if it differs.
func (l *refusalLog) refuse(code string, command proto.Message) {
	l.t.Helper()
	alone := l.refuseAlone(code, command)
	change := &logpb.ObjectChange{Kind: "user", Name: "absent", Items: []*logpb.Item{commandItem(command)}}
	if put, ok := command.(*logpb.ConnectorPut); ok {
		change.Kind, change.Name = "connector", put.Name // An Apply checks a connector by the name of the change.
	}
	if inside := l.storedOutcome(code, &logpb.Apply{Changes: []*logpb.ObjectChange{change}}); inside != alone {
		l.reportf("%s in an Apply: %s", code, inside)
	}
}

func (l *refusalLog) refuseBans(names []string) {
	l.refuse("name_empty", &logpb.BanPut{Kind: "user"})
	l.refuse("name_too_long", &logpb.BanPut{Kind: "user", Value: names[0] + names[1]})
	l.refuse("name_control", &logpb.BanPut{Kind: "user", Value: names[0] + "\n"})
	l.refuse("ban_reason_long", &logpb.BanPut{Kind: "user", Value: "u", Reason: names[1]})
	l.refuse("client_id_invalid", &logpb.BanPut{Kind: "client"})
	for _, address := range []string{"192.0.2.1/24", "2001:DB8:0:0::1", "192.0.2.7", "::ffff:192.0.2.7"} {
		l.refuse("network_invalid", &logpb.BanPut{Kind: "address", Value: address})
	}
	for _, name := range names {
		l.refuse("ban_kind_invalid", &logpb.BanPut{Kind: name})
		l.refuse("address_invalid", &logpb.BanPut{Kind: "address", Value: name})
		l.refuse("client_id_invalid", &logpb.BanPut{Kind: "client", Value: name + "\x00"})
	}
}

func (l *refusalLog) refuseMissing(name string) {
	l.refuse("user_not_found", &logpb.UserPut{Name: name, Update: true})
	l.refuse("user_not_found", &logpb.UserRemove{Name: name})
	l.refuse("ban_not_found", &logpb.BanRemove{Kind: "client", Value: name})
	l.refuse("member_not_found", &logpb.MemberRemove{Node: name})
	l.refuse("token_not_found", &logpb.TokenRevoke{Id: name})
	l.refuse("api_token_not_found", &logpb.ApiTokenRemove{Id: name})
	l.refuse("alarm_not_active", &logpb.AlarmAck{Id: 1<<63 + uint64(len(name))})
	l.refuse("device_not_found", &logpb.DeviceForget{Client: name})
	l.refuse("connector_not_found", &logpb.ConnectorRemove{Name: name})
	l.refuse("history_not_found", &logpb.HistoryRemove{Name: name})
	l.refuse("history_removed", &logpb.HistoryTrim{Stream: 4711})
	l.refuse("segment_gone", &logpb.HistorySeal{Stream: 4711})
	l.refuse("segment_gone", &logpb.HistoryGap{Stream: 4711})
	l.refuseAlone("session_not_found", &logpb.SessionEnd{Client: name})
}

func (l *refusalLog) refuseUsersAndTokens(name string) {
	l.accept(&logpb.UserPut{Name: name}, &logpb.ApiTokenPut{Id: name}, allowAllFor(name))
	l.refuse("user_exists", &logpb.UserPut{Name: name, Create: true})
	l.refuse("user_changed", &logpb.UserLearn{Name: name, Version: 1})
	l.refuse("api_token_exists", &logpb.ApiTokenPut{Id: name})
	l.refuse("acl_changed", &logpb.AclReplace{Version: 4711})
	for _, change := range []*logpb.ObjectChange{
		{Kind: "user", Name: name},
		{Kind: "acl", Name: "user:" + name, Exists: true, Owner: "another"},
		{Kind: "setting", Name: name, Exists: true},
		{Kind: "connector", Name: name, Exists: true},
		{Kind: "history", Name: name, Exists: true},
	} {
		l.refuseAlone("apply_conflict", &logpb.Apply{Changes: []*logpb.ObjectChange{change}})
	}
	l.accept(&logpb.ApiTokenRemove{Id: name})

	l.refuse("join_token_unknown", &logpb.TokenSpend{Id: name})
	l.accept(&logpb.TokenPut{Id: name, ExpiresAt: 1, Uses: 1})
	l.refuse("join_token_expired", &logpb.TokenSpend{Id: name})
	l.accept(&logpb.TokenPut{Id: name, ExpiresAt: farFuture, Uses: 1}, &logpb.TokenSpend{Id: name, KeyHash: []byte{1}})
	l.refuse("join_token_used", &logpb.TokenSpend{Id: name, KeyHash: []byte{2}})
}

// farFuture is after the end of the log, in seconds and in milliseconds.
const farFuture = 1 << 40

func allowAllFor(user string) *logpb.AclPut {
	return &logpb.AclPut{Subject: "user:" + user, Rules: []*logpb.Rule{{Allow: true, Action: 3, Filter: "#"}}}
}

func (l *refusalLog) refuseSessions(name string) {
	l.accept(&logpb.Claim{Client: name, User: name, Protocol: 5})
	l.refuse("device_online", &logpb.DeviceForget{Client: name})
	l.refuseAlone("session_exists", &logpb.SessionPut{Client: name})
	l.refuseAlone("session_replaced", &logpb.SessionPut{Client: name, From: 3})
	l.refuseAlone("session_stale", &logpb.SessionPut{Client: name, Epoch: 1})
	l.refuseAlone("session_stale", &logpb.Rel{Client: name, Epoch: 1})
	l.refuseAlone("session_held", &logpb.Claim{Client: name, User: name, Former: proto.Uint64(1)})

	client := fsm.ConnectorClient(name)
	l.accept(&logpb.Claim{Client: client, Protocol: 5})
	l.refuse("connector_id_taken", &logpb.ConnectorPut{Name: name})
	l.accept(&logpb.SessionEnd{Client: client}, &logpb.ConnectorPut{Name: name})
	l.refuse("connector_changed", &logpb.ConnectorNote{Name: name, Version: 1})
	l.refuseAlone("connector_session", &logpb.SessionEnd{Client: fsm.RefusedClient(name)})
	l.refuseAlone("session_foreign", &logpb.Claim{Client: client})
	l.accept(&logpb.ConnectorRemove{Name: name})
}

func historyCommand(name string, filters ...string) *logpb.HistoryPut {
	return &logpb.HistoryPut{Name: name, Filters: filters, MaxBytes: 1 << 20}
}

func (l *refusalLog) refuseHistories(name string) {
	l.accept(historyCommand(name, "plant/#"))
	l.refuse("history_overlap", historyCommand("pumps", "other", "+/"+name))
	l.refuse("history_changed", &logpb.HistoryPut{Name: name, Version: proto.Uint64(1)})
	// A removed filter is kept while the history has messages from its time. Five rounds exceed the limit.
	for round := range 5 {
		var filters []string
		for i := range fsm.MaxHistoryFilters {
			filters = append(filters, fmt.Sprint(round, "/", i))
		}
		l.accept(historyCommand(name, filters...), &logpb.AdminPublish{Topic: filters[0], Qos: 1})
	}
	l.refuse("history_needs_trim", historyCommand(name, "plant/#"))
	l.accept(&logpb.HistoryRemove{Name: name})
}

func enrolmentCode(prefix string, uses uint32, expiresAt int64) *logpb.TokenPut {
	return &logpb.TokenPut{Id: "code", Uses: uses, ExpiresAt: expiresAt, Enrolment: &logpb.Enrolment{Group: "g", Prefix: prefix}}
}

func enrolCommand(name, key string) *logpb.Enrol {
	return &logpb.Enrol{Id: "code", Name: name, KeyHash: []byte(key), Replace: true}
}

func clientCert(serial, name, key string) *logpb.CertPut {
	return &logpb.CertPut{Serial: serial, Subject: name, Kind: "client", NotAfter: farFuture, KeyHash: []byte(key)}
}

// refuseCodes expects a user of that name who has not enrolled.
func (l *refusalLog) refuseCodes(name string) {
	l.refuse("enrol_code_unknown", &logpb.Enrol{Id: name})
	l.accept(enrolmentCode("", 1, 1))
	l.refuse("enrol_code_expired", enrolCommand("new", "key"))
	l.accept(enrolmentCode(name, 0, farFuture))
	l.refuse("enrol_wrong_prefix", enrolCommand("new", "key"))
	l.refuse("enrol_name_taken", enrolCommand(name, "key"))
	l.refuse("enrol_code_used", enrolCommand(name+"2", "key"))
}

func (l *refusalLog) refuseEnrolments(name string) {
	device := "device " + name
	first, second := enrolCommand(device, "first"), enrolCommand(device, "second")
	l.accept(enrolmentCode("", 9, farFuture), first)
	l.refuse("enrol_code_old", second)
	l.accept(&logpb.UserPut{Name: device, ExpiresAt: proto.Int64(1)})
	l.refuse("user_expired", first)
	l.refuse("user_inactive", second)
	l.accept(&logpb.UserPut{Name: device, ExpiresAt: new(int64(0)), Disabled: new(true)})
	l.refuse("enrol_revoked", first)
	l.accept(enrolmentCode("", 9, farFuture), &logpb.UserPut{Name: device, Disabled: new(false)}, allowAllFor(device))
	l.refuse("enrol_privileged", second)
	l.accept(clientCert(device, device, "first"))
	l.refuse("enrol_name_taken", second)
	l.accept(&logpb.UserRemove{Name: device})
	l.refuse("enrol_name_issued", second)
	l.accept(&logpb.CertRevoke{Subject: device}, &logpb.ConnectorPut{Name: fsm.MoveConnector})
	l.refuse("enrol_migrating", second)
	l.accept(&logpb.ConnectorRemove{Name: fsm.MoveConnector})
}

func (l *refusalLog) refuseRenewals(name string) {
	valid, stolen, newer := fmt.Sprintf("0a%x", len(name)), fmt.Sprintf("0b%x", len(name)), fmt.Sprintf("0c%x", len(name))
	renewal := func(serial, key string) *logpb.CertPut {
		put := clientCert(newer, name, key)
		put.Renews = serial
		return put
	}
	revocation := func(serial string) *logpb.CertPut {
		return &logpb.CertPut{Serial: serial, Subject: name, Kind: "client", Revoked: true}
	}
	l.refuse("cert_unrecorded", renewal(`%s "泵"`, "new"))
	l.accept(clientCert(valid, name, "valid"), clientCert(stolen, name, "stolen"), revocation(stolen))
	l.refuse("cert_revoked", renewal(stolen, "new"))
	l.refuse("cert_key_revoked", renewal(valid, "stolen"))
	l.accept(renewal(valid, "new"), revocation(newer))
	l.refuse("cert_newer_revoked", renewal(valid, "newer"))
}

func (l *refusalLog) refuseAtLimits() {
	for _, c := range []struct {
		code    string
		limit   int
		command func(id string) proto.Message
	}{
		{"history_limit", 16, func(id string) proto.Message { return historyCommand(id, id) }},
		{"connector_limit", 200, func(id string) proto.Message { return &logpb.ConnectorPut{Name: id} }},
		{"api_token_limit", 1000, func(id string) proto.Message { return &logpb.ApiTokenPut{Id: id} }},
	} {
		var commands []proto.Message
		for i := range c.limit {
			commands = append(commands, c.command(fmt.Sprint("n", i)))
		}
		l.accept(commands...)
		l.refuse(c.code, c.command("more"))
	}
	// Automatic bans have a lower limit. The sentence has the number of bans, not the limit.
	l.refuse("ban_limit", &logpb.BanPut{Kind: "user", Value: "last", Automatic: true})
	l.accept(&logpb.BanPut{Kind: "user", Value: "last"})
	l.refuse("ban_limit", &logpb.BanPut{Kind: "user", Value: "more"})
}

// putSettings gives each value to every setting, and reports the limits that differ from the defaults.
func (l *refusalLog) putSettings() {
	keys := strings.Fields(`alarms.offline_after alarms.offline_roles auth.scram backup.ca_key clock.after_outage
		cluster.voters devices.max devices.max_age devices.max_bytes presence queue.max_age queue.max_bytes
		queue.max_messages queue.qos0 queue.total_bytes queue.total_messages retained.max_bytes unknown`)
	defaults := limitTexts(l.store.Limits())
	put := func(suffix, value string) {
		var commands []proto.Message
		for _, key := range keys {
			commands = append(commands, &logpb.SettingPut{Key: key + suffix, Value: value})
		}
		l.accept(commands...)
		var changed []string
		limits := l.store.Limits()
		shown := limits
		if suffix != "" {
			shown.MaxBytes = 1 << 30 // This default of b515b8a has changed. Only the leader reads it, and apply does not.
		}
		for i, text := range limitTexts(limits) {
			if text != defaults[i] || value == "9223372036854775807" && strings.HasPrefix(text, "messages=") {
				changed = append(changed, limitTexts(shown)[i])
			}
		}
		l.reportf("settings *%s = %q: %v", suffix, value, changed)
	}
	for _, value := range []string{
		"on", "ON", " on", "off", "retained", "none", "a,b", "a, b", "a,,b", "泵", " ",
		"0", "00", "-0", "+0", " 0", "1", "007", "+7", "-7", " 7", "7 ", "1.5", "1e3", "0x10", "1_000", "65535", "65536",
		"9223372036854775807", "9223372036854775808",
		"0KiB", "63KiB", "64KiB", "064KiB", "1 GiB", " 1GiB", "1\tGiB", "1\u00a0GiB", "1GiB ", "+1GiB", "-0GiB", "1.5GiB",
		"1gib", "GiB", "1iB", "1KiBKiB", "1PiB", "8388607TiB", "8388608TiB", "70000B", "100kB", "100KB", "1 MB", "1GB",
		"0s", "0h", "-0s", "0h0m", "999ms", "1000ms", "1s", "+5s", "-5s", " 5s", "5s ", "1.5h", ".5m", "90m", "1h0m0s",
		"2000000µs", "2562047h", "2562048h", "0d", "0d5s", "1d", "07d", "+7d", "-7d", " 7d", "7d ", "7 d", "7D", "1.5d",
		"1d0", "1d12h", "65535d", "65536d", "106752d", "d", "1w", "0w", "1w1d", "",
	} {
		put("", value)
	}
	// Of the records that replace a default, b515b8a reads only queue.total_bytes.default.
	for _, value := range []string{"on", "70000", "1GiB", "1GB", "2h", "0", ""} {
		put(".default", value)
	}
}

// limitTexts lists the fields that b515b8a has, so that a new field does not change the report.
func limitTexts(l fsm.Limits) []string {
	return []string{
		fmt.Sprint("messages=", l.MaxMessages, "/", l.TotalMessages),
		fmt.Sprint("bytes=", l.MaxBytes, "/", l.TotalBytes, "/", l.RetainedBytes),
		fmt.Sprint("age=", l.MaxAge),
		fmt.Sprint("qos0=", l.QueueQoS0),
		fmt.Sprint("scram=", l.Scram),
		fmt.Sprint("presence=", l.Presence),
		fmt.Sprint("devices=", l.MaxDevices),
		fmt.Sprint("device_bytes=", l.DeviceMaxBytes),
		fmt.Sprint("device_age=", l.DeviceMaxAge),
		fmt.Sprint("offline=", l.OfflineAfter),
		fmt.Sprintf("roles=%q", l.OfflineRoles),
	}
}
