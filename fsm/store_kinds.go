package fsm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"google.golang.org/protobuf/proto"
)

// The first byte of a Pebble key gives the kind of record, and the comments list the rest of the key. Client
// IDs contain no NUL [MQTT-1.5.4-2], so NUL ends them.
const (
	keyMessage      = 'm' // pos
	keyPosting      = 'i' // filter id, pos
	keySession      = 's' // client
	keySubscription = 'b' // client, 0, filter
	keyCursor       = 'c' // client
	keyOutbound     = 'o' // client, 0, pos
	keySent         = 'j' // pos, topic
	keyReceived     = 'q' // client, 0, packet id
	keyRetained     = 'r' // topic key
	keyParkedWill   = 'w' // client, 0, epoch
	keyExpiry       = 'e' // ms, topic key
	keyDelayed      = 'l' // due wall time in ms, pos
	keyUser         = 'u' // name
	keyClientLogin  = 'I' // name of the user, 0, auth.LoginKey
	keyAnswer       = 'E' // auth.Grant.Digest; it must sort before the users and logins that refer to it
	keyACL          = 'a' // subject
	keyToken        = 't' // id
	keyAPIToken     = 'y' // id
	keyMember       = 'n' // node
	keyNextBatch    = 'p' // node
	keyCert         = 'k' // serial
	keyRevocation   = 'R' // name
	keySetting      = 'x' // key
	keyShare        = 'Q' // name of the share group
	keyBan          = 'B' // kind, 0, value
	keyACLVersion   = 'H' // number
	keyAudit        = 'J' // pos
	keySecret       = 'Y' // name
	keyConnector    = 'C' // name
	keyLedger       = 'L' // name of the connector
	keyBirth        = 'G' // name of the connector, 0, topic, 0, pos
	keyOwner        = 'O' // kind of the object, 0, its name
	keyApplies      = 'F' // "applies": there is one record
	keyHistory      = 'T' // name
	keyRemoval      = 'X' // stream of messages
	keyStream       = 'S' // stream
	keySegment      = 'g' // stream, first offset
	keyRecord       = 'h' // stream, offset
	keyDevice       = 'd' // client
	keyOffline      = 'f' // class, ms, client
	keyUserSeen     = 'U' // name
	keyProfile      = 'P' // name of the user; or 0, port
	keyTopicTime    = 'V' // stream of messages, topic
	keyAlarm        = 'A' // id
	keyAlarmOptions = 'N' // "alarms": there is one record
	keyWallOffset   = 'W' // ms
	keyDigest       = 'D' // name of the digest
	keyReferences   = 'Z' // "oldest": there is one record, and none in a snapshot
	keyMeta         = 'M' // one of these:

	metaApplied = "Mapplied" // Raft index
	metaStamp   = "Mstamp"   // cluster time, ms
	metaFilter  = "Mfilter"  // the last filter ID that was assigned
	metaLevel   = "Mlevel"   // common.reached, from levelIdentity on
)

// These begin the keys of the records that only a cluster with tenants has.
const (
	keyTenant         = 0xE0 // name
	keyTenantUser     = 0xE1 // as keyUser
	keyTenantToken    = 0xE2 // as keyToken
	keyTenantAPIToken = 0xE3 // as keyAPIToken
	keyTenantRetained = 0xE4 // name of the tenant
	keyTenantUsage    = 0xE5 // name of the tenant, 0, day
	keyFormerUser     = 0xE6 // name of a tenant's removed user
)

// recordKind describes the Pebble records whose keys begin with the same byte: how they are validated, loaded
// and backed up. Its functions get keys without that byte.
type recordKind struct {
	name string // shown to operators, before the name of the record itself
	// If hasClient is set, a key begins with a client ID and a NUL. The rest is fixedBytes bytes of numbers, or a
	// text if fixedBytes is 0, or -fixedBytes bytes of numbers and then a text if it is negative.
	hasClient  bool
	fixedBytes int
	// decode parses a value, and returns an error if it is malformed.
	decode func(v []byte) (any, error)
	// load adds a decoded record to the in-memory state, and is nil for records that stay on disk. loadsLast is
	// set for records that belong to others, such as a session's cursor, and so are loaded in a second pass.
	load      func(st *state, k string, v any)
	loadsLast bool
	// noBackup is set for records that are valid only in this cluster. Otherwise count, if set, returns the
	// counter of this kind in a backup's contents.
	noBackup bool
	count    func(*Contents) *int
}

// kindOf describes the records with this first key byte. The result has no name if the byte is unknown.
func kindOf(prefix byte) recordKind {
	switch prefix {
	case keyMessage:
		return recordKind{name: "queued message", fixedBytes: 8, decode: decodeProto[logpb.Message],
			count: func(c *Contents) *int { return &c.Messages }}
	case keyPosting:
		return recordKind{name: "queue entry", fixedBytes: 16,
			decode: func(v []byte) (any, error) { n, _, err := parseTally(v); return n, err }}
	case keySession:
		return recordKind{name: "session", decode: decodeProto[logpb.Session], count: func(c *Contents) *int { return &c.Sessions },
			load: func(st *state, k string, v any) { st.loadSession(k, v.(*logpb.Session)) }}
	case keySubscription:
		return recordKind{name: "subscription", hasClient: true, decode: decodeProto[logpb.SessionSubscription],
			count: func(c *Contents) *int { return &c.Subscriptions },
			load:  func(st *state, k string, v any) { st.loadSubscription(k, v.(*logpb.SessionSubscription)) }, loadsLast: true}
	case keyCursor:
		return recordKind{name: "cursor of session", decode: decodeNumber,
			load: func(st *state, k string, v any) { st.loadCursor(k, v.(uint64)) }, loadsLast: true}
	case keyOutbound:
		return recordKind{name: "QoS 2 state to client", hasClient: true, fixedBytes: 8, decode: decodeProto[logpb.Out],
			count: func(c *Contents) *int { return &c.Sending },
			load:  func(st *state, k string, v any) { st.loadOutbound(k, v.(*logpb.Out)) }, loadsLast: true}
	case keySent:
		return recordKind{name: "QoS 2 message to clients", fixedBytes: -8, decode: decodeProto[logpb.Message]}
	case keyReceived:
		return recordKind{name: "QoS 2 packet id from client", hasClient: true, fixedBytes: 2,
			decode: func(v []byte) (any, error) { n, err := parseFingerprint(v); return n, err },
			count:  func(c *Contents) *int { return &c.Receiving },
			load:   func(st *state, k string, v any) { st.loadReceived(k, v.(uint64)) }, loadsLast: true}
	case keyRetained:
		return recordKind{name: "retained message",
			decode: func(v []byte) (any, error) { _, m, err := parseRetained(v); return m, err },
			count:  func(c *Contents) *int { return &c.Retained }}
	case keyParkedWill:
		return recordKind{name: "will of former connection", hasClient: true, fixedBytes: 8, decode: decodeProto[logpb.Former],
			count: func(c *Contents) *int { return &c.Wills },
			load:  func(st *state, _ string, v any) { st.addParkedWill(v.(*logpb.Former)) }}
	case keyExpiry:
		return recordKind{name: "expiry of retained message", fixedBytes: -8, decode: decodeEmpty}
	case keyDelayed:
		return recordKind{name: "delayed message", fixedBytes: 16, decode: decodeProto[logpb.Delayed],
			count: func(c *Contents) *int { return &c.Delayed },
			load:  func(st *state, _ string, v any) { st.delayed.indexDelayed(v.(*logpb.Delayed)) }}
	case keyTenant:
		return recordKind{name: "tenant", decode: decodeProto[logpb.Tenant], count: func(c *Contents) *int { return &c.Tenants },
			load: func(st *state, k string, v any) { st.tenants.setTenant(k, v.(*logpb.Tenant)) }}
	case keyTenantRetained:
		return recordKind{name: "retained bytes of tenant", decode: decodeNumber,
			load: func(st *state, k string, v any) { st.tenants.loadTenantRetained(k, v.(uint64)) }, loadsLast: true}
	case keyTenantUsage:
		return recordKind{name: "usage of tenant", decode: decodeProto[logpb.UsageDay],
			load: func(st *state, _ string, v any) { st.tenants.loadUsage(v.(*logpb.UsageDay)) }}
	case keyTenantUser:
		return kindOf(keyUser).ofTenant()
	case keyTenantToken:
		return kindOf(keyToken).ofTenant()
	case keyTenantAPIToken:
		return kindOf(keyAPIToken).ofTenant()
	case keyUser:
		return recordKind{name: "user", decode: decodeProto[logpb.User], count: func(c *Contents) *int { return &c.Users },
			load: func(st *state, k string, v any) { st.objects.users[k] = st.objects.resolveAnswer(v.(*logpb.User)) }}
	case keyClientLogin:
		return recordKind{name: "login of user and client", hasClient: true, decode: decodeProto[logpb.User],
			load: func(st *state, k string, v any) { st.objects.loadClientLogin(k, v.(*logpb.User)) }}
	case keyAnswer:
		return recordKind{name: "answer of the HTTP backend", decode: decodeProto[logpb.Origin],
			load: func(st *state, k string, v any) { st.objects.answers[k] = &storedAnswer{grant: v.(*logpb.Origin)} }}
	case keyFormerUser:
		return recordKind{name: "tenant of removed user", decode: decodeText,
			load: func(st *state, k string, v any) { st.objects.formerUsers[k] = v.(string) }}
	case keyACL:
		return recordKind{name: "rules of", decode: decodeProto[logpb.Acl], count: func(c *Contents) *int { return &c.ACLs },
			load: func(st *state, k string, v any) { st.objects.acls[k] = v.(*logpb.Acl) }}
	case keyACLVersion:
		return recordKind{name: "version of the rules", fixedBytes: 8, decode: decodeProto[logpb.AclVersion],
			load: func(st *state, _ string, v any) {
				st.objects.aclVersions = append(st.objects.aclVersions, v.(*logpb.AclVersion))
			}}
	case keyToken:
		return recordKind{name: "join token", noBackup: true, decode: decodeProto[logpb.Token],
			load: func(st *state, k string, v any) { st.tokens.codes[k] = v.(*logpb.Token) }}
	case keyAPIToken:
		return recordKind{name: "API token", noBackup: true, decode: decodeProto[logpb.ApiToken],
			load: func(st *state, k string, v any) { st.tokens.setAPIToken(k, v.(*logpb.ApiToken)) }}
	case keyMember:
		return recordKind{name: "node", noBackup: true, decode: decodeProto[logpb.Member],
			load: func(st *state, k string, v any) { st.members.byName[k] = &member{rec: v.(*logpb.Member)} }}
	case keyNextBatch:
		return recordKind{name: "pack number of node", noBackup: true, decode: decodeNumber,
			load: func(st *state, k string, v any) { st.members.loadNextBatch(k, v.(uint64)) }, loadsLast: true}
	case keyCert:
		return recordKind{name: "certificate", decode: decodeProto[logpb.Cert], count: func(c *Contents) *int { return &c.Certs },
			load: func(st *state, k string, v any) { st.certs.setCert(k, v.(*logpb.Cert)) }}
	case keyRevocation:
		return recordKind{name: "revocation of the certificates of", decode: decodeProto[logpb.NameRevocation],
			load: func(st *state, k string, v any) { st.certs.setRevocation(k, v.(*logpb.NameRevocation)) }}
	case keySetting:
		return recordKind{name: "setting", decode: decodeText, count: func(c *Contents) *int { return &c.Settings },
			load: func(st *state, k string, v any) { st.objects.settings[k] = v.(string) }}
	case keyShare:
		return recordKind{name: "strategy of share group", decode: decodeText,
			load: func(st *state, k string, v any) { st.setShareStrategy(k, ShareStrategy(v.(string))) }}
	case keyBan:
		return recordKind{name: "ban of", decode: decodeProto[logpb.Ban], count: func(c *Contents) *int { return &c.Bans },
			load: func(st *state, k string, v any) { st.objects.bans[k] = v.(*logpb.Ban) }}
	case keyAudit:
		return recordKind{name: "audit entry", fixedBytes: 8, decode: decodeProto[logpb.Audit],
			count: func(c *Contents) *int { return &c.Audit },
			load:  func(st *state, _ string, v any) { st.audit.indexAuditRecord(v.(*logpb.Audit)) }}
	case keySecret:
		return recordKind{name: "secret", decode: decodeText,
			load: func(st *state, k string, v any) { st.tokens.setSecret(k, []byte(v.(string))) }}
	case keyConnector:
		return recordKind{name: "connector", decode: decodeProto[logpb.Connector],
			load: func(st *state, k string, v any) { st.connectors.setConnector(k, v.(*logpb.Connector)) }}
	case keyLedger:
		return recordKind{name: "counts of connector", decode: decodeProto[logpb.Ledger],
			load: func(st *state, k string, v any) { st.connectors.attachLedger(k, v.(*logpb.Ledger)) }, loadsLast: true}
	case keyBirth:
		return recordKind{name: "Sparkplug birth of connector", decode: func(v []byte) (any, error) { return len(v), nil },
			load: func(st *state, k string, v any) { st.connectors.loadBirth(k, v.(int)) }}
	case keyOwner:
		return recordKind{name: "owner of", decode: decodeText, load: func(st *state, k string, v any) {
			kind, name, _ := strings.Cut(k, "\x00")
			st.objects.owners[Object{kind, name}] = v.(string)
		}}
	case keyApplies:
		return recordKind{name: "order of", decode: decodeProto[logpb.ApplyState],
			load: func(st *state, _ string, v any) { st.objects.applies = v.(*logpb.ApplyState) }}
	case keyHistory:
		return recordKind{name: "history", decode: decodeHistory, count: func(c *Contents) *int { return &c.Histories },
			load: func(st *state, _ string, v any) { st.histories.setHistory(v.(*logpb.History)) }}
	case keyRemoval:
		return recordKind{name: "removed history", fixedBytes: 8, decode: decodeHistory,
			load: func(st *state, _ string, v any) { st.histories.addRemovedHistory(v.(*logpb.History)) }, loadsLast: true}
	case keyStream:
		return recordKind{name: "history stream", fixedBytes: 8, decode: decodeProto[logpb.Stream],
			load: func(st *state, k string, v any) { st.histories.loadStream(k, v.(*logpb.Stream)) }, loadsLast: true}
	case keySegment:
		return recordKind{name: "history segment", fixedBytes: streamKeySize - 1, decode: decodeProto[logpb.Segment],
			load: func(st *state, k string, v any) { st.histories.loadSegment(k, v.(*logpb.Segment)) }, loadsLast: true}
	case keyRecord:
		return recordKind{name: "history record", fixedBytes: streamKeySize - 1, decode: validateStreamRecord}
	case keyDevice:
		return recordKind{name: "device", decode: decodeProto[logpb.Device], count: func(c *Contents) *int { return &c.Devices },
			load: func(st *state, k string, v any) { st.devices.loadDevice(k, v.(*logpb.Device)) }, loadsLast: true}
	case keyOffline:
		return recordKind{name: "offline time of device", fixedBytes: -(offlineKeyPrefixLen - 1), decode: decodeEmpty}
	case keyProfile:
		return recordKind{name: "profile of user", decode: decodeProto[logpb.Device]}
	case keyUserSeen:
		return recordKind{name: "last connect of user", decode: decodeNumber}
	case keyAlarm:
		return recordKind{name: "alarm", fixedBytes: 8, decode: decodeProto[logpb.Alarm],
			load: func(st *state, _ string, v any) { st.alarms.setAlarms(append(st.alarms.list, v.(*logpb.Alarm))) }}
	case keyAlarmOptions:
		return recordKind{name: "options of", decode: decodeProto[logpb.AlarmOptions],
			load: func(st *state, _ string, v any) { st.alarms.setAlarmOptions(v.(*logpb.AlarmOptions)) }}
	case keyTopicTime:
		return recordKind{name: "last message of topic", fixedBytes: -8, decode: decodeNumber,
			load: func(st *state, k string, v any) { st.histories.loadTopicTime(k, v.(uint64)) }, loadsLast: true}
	case keyWallOffset:
		return recordKind{name: "wall time from log time", fixedBytes: 8, decode: decodeNumber, load: func(st *state, k string, v any) {
			st.setWallOffsets(append(st.wallOffsets, wallOffset{int64(binary.BigEndian.Uint64([]byte(k))), int64(v.(uint64))}))
		}}
	case keyDigest:
		return recordKind{name: "digest of", noBackup: true, decode: decodeNumber,
			load: func(st *state, _ string, v any) { st.digests.setSum(st.applied, v.(uint64)) }, loadsLast: true}
	case keyReferences:
		return recordKind{name: "payload reference", noBackup: true, decode: decodeNumber}
	case keyMeta:
		return recordKind{name: "count", decode: decodeNumber, load: func(st *state, k string, v any) { st.loadMeta(k, v.(uint64)) }}
	}
	return recordKind{}
}

// ofTenant returns the kind of a tenant's records that are like the park's records of kind rk.
func (rk recordKind) ofTenant() recordKind {
	rk.name = "tenant's " + rk.name
	return rk
}

var errMalformed = errors.New("it is malformed")

func decodeProto[T any, P interface {
	*T
	proto.Message
}](v []byte) (any, error) {
	rec := P(new(T))
	return rec, proto.Unmarshal(v, rec)
}

func decodeNumber(v []byte) (any, error) { n, err := parseUint64(v); return n, err }

func decodeText(v []byte) (any, error) { return string(v), nil }

// decodeEmpty validates the value of an index record, which must be empty.
func decodeEmpty(v []byte) (any, error) {
	if len(v) > 0 {
		return nil, errMalformed
	}
	return nil, nil
}

// decodeRecord validates the key and parses the value.
func (rk recordKind) decodeRecord(k, v []byte) (any, error) {
	if !rk.isValidKey(k) {
		return nil, errMalformed
	}
	return rk.decode(v)
}

func (rk recordKind) isValidKey(k []byte) bool {
	if rk.hasClient {
		i := bytes.IndexByte(k[min(1, len(k)):], 0) // as cutClient
		if i < 0 {
			return false
		}
		k = k[i+2:]
	}
	return rk.fixedBytes == 0 || len(k) == rk.fixedBytes || rk.fixedBytes < 0 && len(k) > -rk.fixedBytes
}

// DescribeKey returns the kind and the name of the record with this Pebble key, in words for an operator.
func DescribeKey(k []byte) (kind, name string) {
	if len(k) > 0 {
		if rk := kindOf(k[0]); rk.name != "" && rk.isValidKey(k[1:]) {
			return rk.name, describeName(k[0], k[1:])
		}
	}
	return "unknown record", fmt.Sprintf("%q", k)
}

// describeName returns the readable name of a record. k is its valid key without the prefix byte.
func describeName(prefix byte, k []byte) string {
	client, tail, _ := cutClient(string(k))
	topic := k
	switch prefix {
	case keyMessage, keyAudit, keySent:
		return describePos(k)
	case keyDelayed:
		return describePos(k[8:])
	case keyPosting:
		return fmt.Sprintf("of filter %d, %s", binary.BigEndian.Uint64(k), describePos(k[8:]))
	case keySegment, keyRecord:
		return fmt.Sprintf("%s of stream %d", offsetFromKey(k), streamIDFromKey(k))
	case keyACLVersion, keyWallOffset, keyStream, keyAlarm:
		return fmt.Sprint(binary.BigEndian.Uint64(k))
	case keySubscription:
		if queue, isPlaceholder := strings.CutPrefix(client, "\x00"); isPlaceholder {
			return tail + " of the group's queue " + queue
		}
		return tail + " of client " + client
	case keyOutbound, keyParkedWill:
		return client + ", " + describePos([]byte(tail))
	case keyReceived:
		return fmt.Sprintf("%s, %d", client, binary.BigEndian.Uint16([]byte(tail)))
	case keyBirth:
		connector, topic, at, _ := parseBirthKey(string(k))
		return fmt.Sprintf("%s, %s, log index %d", connector, topic, at.Index())
	case keyOffline:
		return string(k[offlineKeyPrefixLen-1:])
	case keyTopicTime:
		return string(k[8:])
	case keyExpiry:
		topic = k[8:]
		fallthrough
	case keyRetained:
		if name, err := topics.TopicFromKey(topic); err == nil {
			return name
		}
	}
	// The name of a placeholder session begins with NUL, and a NUL separates the kind and the value of a ban.
	return strings.TrimSpace(strings.ReplaceAll(string(k), "\x00", " "))
}

func describePos(b []byte) string {
	p := session.Pos(binary.BigEndian.Uint64(b)).Message()
	return fmt.Sprintf("log index %d item %d", p.Index(), p.Item())
}
