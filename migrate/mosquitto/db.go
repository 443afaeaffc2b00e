package mosquitto

import (
	"bytes"
	"errors"
	"fmt"
	"time"
	"unicode/utf8"
)

// Database is the content of a Mosquitto persistence file. Payloads and properties alias the file's bytes.
type Database struct {
	Version int
	// Retained are the retained messages, in the order of the file.
	Retained []*Message
	Clients  []*Client
}

// Message is a retained or queued message from a persistence file.
type Message struct {
	Topic   string
	Payload []byte
	QoS     byte
	Retain  bool
	// Source is the client ID of the publisher.
	Source string
	// Expires is when the message expires, or zero if it never does.
	Expires time.Time
	// Properties are the MQTT 5 properties in wire format, without the length prefix.
	Properties []byte
}

// Client is a persistent session.
type Client struct {
	ID string
	// User is empty if the client has no user name, or if Database.Version is below 6, which first stored it.
	User string
	// UserUncertain is set if User may be wrong: 2.0.11 writes another client's name for some clients that have none.
	UserUncertain bool
	// Port is that of the client's last listener, or 0 if the file does not record it.
	Port int
	// Expiry is the session expiry interval in seconds, or math.MaxUint32 for never. Expires is when the
	// session ends, or zero if it never does or the client was connected.
	Expiry        uint32
	Expires       time.Time
	Subscriptions []Subscription
	// Queue holds the messages to the client, in order. Incoming holds its QoS 2 messages that await its PUBREL.
	Queue    []Queued
	Incoming []Queued
}

// Subscription is a subscription of a persistent session. ID is its MQTT 5 subscription identifier.
type Subscription struct {
	Filter string
	QoS    byte
	ID     uint32
	// These are the subscription options of MQTT 5.
	NoLocal, RetainAsPublished bool
	RetainHandling             byte
}

// State is the progress of a queued message's delivery.
type State byte

// The values of State.
const (
	Waiting  State = iota // not yet sent to the client
	Sent                  // PUBLISH was sent with PacketID
	Received              // the client has sent PUBREC (QoS 2)
)

// Queued is a message that is queued or in flight for a persistent session.
type Queued struct {
	Message  *Message
	PacketID uint16
	QoS      byte // of the delivery
	Retain   bool
	State    State
	// SubscriptionID is 0 for none.
	SubscriptionID uint32
}

// ErrDatabase means that a file is not a Mosquitto persistence file, or is truncated or corrupt.
var ErrDatabase = errors.New("not a readable mosquitto database")

var dbMagic = []byte("\x00\xb5\x00mosquitto db")

// The kinds of record in a persistence file, which Mosquitto calls chunks.
const (
	recordConfig = iota + 1
	recordMessage
	recordQueued
	recordRetained
	recordSubscription
	recordClient
)

// ReadDatabase parses a persistence file of version 3 to 6 from the results of LoadDatabase. It allocates at
// most a small multiple of the file's size. The notes report records that were skipped.
func ReadDatabase(file string, data []byte, trailingZeros int64) (*Database, []Note, error) {
	r := dbReader{file: file, db: new(Database), messages: map[uint64]*Message{}, clients: map[string]*Client{},
		interned: map[string]string{}, trailingZeros: trailingZeros}
	if err := r.readFile(data); err != nil {
		return nil, nil, fmt.Errorf("%s: %w: %w", file, ErrDatabase, err)
	}
	if r.omittedNotes > 0 {
		r.notes = append(r.notes, newNote(file, 0, fmt.Sprintf("%d further records", r.omittedNotes), NotSupported,
			"these records are also unusable: the file is corrupt; look for a backup"))
	}
	return r.db, r.notes, nil
}

type dbReader struct {
	file          string
	db            *Database
	messages      map[uint64]*Message
	clients       map[string]*Client
	notes         []Note
	omittedNotes  int // skipped records beyond maxSkipNotes
	trailingZeros int64
	user          staleUserDetector
	layout        recordLayout
	interned      map[string]string // the client IDs of publishers
}

// recordLayout decodes the records of a persistence file, whose layout depends on the format version.
type recordLayout interface {
	decodeConfig(c *decoder) (idSize int)
	decodeMessage(c *decoder) (id uint64, m *Message)
	decodeClient(c *decoder) *Client
	decodeQueued(c *decoder) (client string, id uint64, incoming bool, q Queued, state byte)
	decodeSubscription(c *decoder) (client string, s Subscription)
}

func (r *dbReader) readFile(data []byte) error {
	c := &decoder{b: data}
	if !bytes.Equal(c.take(len(dbMagic)), dbMagic) {
		return errors.New("the file header is invalid")
	}
	c.u32() // a checksum that is always 0
	version := c.u32()
	switch version {
	case 3, 4:
		r.layout = layoutV3{version: int(version)}
	case 5, 6:
		r.layout = layoutV5{version: int(version), user: &r.user}
	default:
		return fmt.Errorf("unsupported format version %d; versions 3 to 6 are supported", version)
	}
	r.db.Version = int(version)
	for len(c.b) > 0 && c.err == nil {
		if r.skipZeros(c); len(c.b) == 0 {
			break
		}
		kind := uint32(0)
		if r.kindSize() == 2 {
			kind = uint32(c.u16())
		} else {
			kind = c.u32()
		}
		at := len(data) - len(c.b)
		body := r.takeBody(c, int(c.u32()))
		if c.err != nil {
			break
		}
		if err := r.readRecord(kind, &decoder{b: body}); err != nil {
			return fmt.Errorf("record at byte %d: %w", at, err)
		}
	}
	if r.trailingZeros > 0 && c.err == nil {
		r.reportSkipped(fmt.Sprintf("%d zero bytes at the end", r.trailingZeros),
			"they contain no data: the disk was full or the machine stopped while mosquitto was writing, so the most recent data may be missing")
	}
	return c.err
}

func (r *dbReader) readRecord(kind uint32, c *decoder) error {
	switch kind {
	case recordConfig:
		if n := r.layout.decodeConfig(c); c.err == nil && n != 8 {
			return fmt.Errorf("unsupported ID size of %d bytes; expected 8", n)
		}
	case recordMessage:
		id, m := r.layout.decodeMessage(c)
		if c.err == nil {
			m.Source = r.intern(m.Source)
			r.messages[id] = m
		}
	case recordRetained:
		id := c.u64LE()
		if c.err == nil {
			r.addRetained(id)
		}
	case recordClient:
		cl := r.layout.decodeClient(c)
		if c.err == nil {
			r.addClient(cl)
		}
	case recordQueued:
		client, id, incoming, q, state := r.layout.decodeQueued(c)
		if c.err == nil {
			r.addQueued(client, id, incoming, q, state)
		}
	case recordSubscription:
		client, s := r.layout.decodeSubscription(c)
		if c.err == nil {
			r.addSubscription(client, s)
		}
	default:
		r.reportSkipped(fmt.Sprintf("record of type %d", kind), "the record type is unknown, so the record is not imported")
	}
	return c.err
}

// kindSize returns the size in bytes of the field that starts each record and gives its kind.
func (r *dbReader) kindSize() int {
	if r.db.Version < 5 {
		return 2
	}
	return 4
}

// skipZeros skips a run of zero bytes between records, which a crash or a full disk can leave. It reports a
// run in the middle of the file, and counts a run at the end in trailingZeros.
func (r *dbReader) skipZeros(c *decoder) {
	n := 0
	for n < len(c.b) && c.b[n] == 0 {
		n++
	}
	switch {
	case n == len(c.b):
		r.trailingZeros += int64(n)
		c.b = nil
	case n >= 8: // a real record starts with at most three zeros, in its kind
		r.reportSkipped(fmt.Sprintf("%d zero bytes", n), "they contain no data: the file is corrupt, and the data that was stored there is lost")
		c.b = c.b[n-r.kindSize()+1:]
	}
}

// takeBody returns the next n bytes of c, restoring any trailing zeros that LoadDatabase trimmed.
func (r *dbReader) takeBody(c *decoder, n int) []byte {
	if missing := n - len(c.b); c.err == nil && missing > 0 && int64(missing) <= r.trailingZeros {
		r.trailingZeros -= int64(missing)
		c.b = append(c.b[:len(c.b):len(c.b)], make([]byte, missing)...)
	}
	return c.take(n)
}

// maxSkipNotes is the maximum number of skipped records that are reported individually. The rest are counted.
const maxSkipNotes = 1000

func (r *dbReader) reportSkipped(text, why string) {
	if len(r.notes) >= maxSkipNotes {
		r.omittedNotes++
		return
	}
	r.notes = append(r.notes, newNote(r.file, 0, text, NotSupported, why))
}

// intern returns one shared copy of name, which saves memory when many messages have the same publisher.
func (r *dbReader) intern(name string) string {
	if known, ok := r.interned[name]; ok {
		return known
	}
	r.interned[name] = name
	return name
}

// addRetained lists a message that was read earlier as retained, or reports that it is missing.
func (r *dbReader) addRetained(messageID uint64) {
	m := r.messages[messageID]
	if m == nil {
		r.reportSkipped(fmt.Sprintf("retained message %d", messageID), "the message is missing from the file, so mosquitto has also lost it")
		return
	}
	r.db.Retained = append(r.db.Retained, m)
}

func (r *dbReader) addClient(c *Client) {
	if r.clients[c.ID] != nil {
		r.reportSkipped(fmt.Sprintf("client %q", c.ID), "the client appears twice in the file: the first entry is used")
		return
	}
	r.clients[c.ID] = c
	r.db.Clients = append(r.db.Clients, c)
}

func (r *dbReader) addSubscription(client string, s Subscription) {
	c := r.clients[client]
	if c == nil {
		r.reportSkipped(fmt.Sprintf("subscription of client %q to %q", client, s.Filter), "the client is not in the database")
		return
	}
	c.Subscriptions = append(c.Subscriptions, s)
}

// Mosquitto's delivery states of a queued message, as the persistence file stores them.
const (
	stateWaitPuback  = 3
	stateWaitPubrec  = 5
	stateResendRel   = 6
	stateResendComp  = 8
	stateWaitPubcomp = 9
)

// addQueued adds a stored message to a client's Queue or Incoming, and converts Mosquitto's delivery state.
func (r *dbReader) addQueued(client string, messageID uint64, incoming bool, q Queued, state byte) {
	c, m := r.clients[client], r.messages[messageID]
	if c == nil || m == nil {
		r.reportSkipped(fmt.Sprintf("message %d of client %q", messageID, client),
			"the client or the message is missing from the file, so mosquitto has also lost the message")
		return
	}
	q.Message = m
	if incoming {
		// If its PUBREL has already arrived, the message has been published.
		if state != stateResendComp {
			c.Incoming = append(c.Incoming, q)
		}
		return
	}
	switch {
	case q.PacketID == 0:
	case state == stateWaitPuback, state == stateWaitPubrec:
		q.State = Sent
	case state == stateResendRel, state == stateWaitPubcomp:
		q.State = Received
	}
	c.Queue = append(c.Queue, q)
}

// staleUserDetector works around a bug in the client records of Mosquitto 2.0.11. For a client without a
// user, Mosquitto reuses the previous user name's length, whose bytes it has swapped. So every second such
// client gets that much arbitrary memory as its name, and the others appear to belong to the previous user.
type staleUserDetector struct {
	name  string
	stale bool
}

// check returns the user name of the next client record, or "" if raw is garbage. unsure is set if the name
// may be left over from an earlier client.
func (l *staleUserDetector) check(raw []byte) (user string, unsure bool) {
	if len(raw) == 0 {
		*l = staleUserDetector{}
		return "", false
	}
	if !utf8.Valid(raw) || bytes.IndexByte(raw, 0) >= 0 || l.isSwappedLength(len(raw)) {
		l.stale = true
		return "", false
	}
	if s := string(raw); s != l.name {
		*l = staleUserDetector{name: s}
	}
	return l.name, l.stale
}

// isSwappedLength reports whether n is the previous user name's length with its two bytes swapped.
func (l *staleUserDetector) isSwappedLength(n int) bool {
	was := len(l.name)
	return was > 0 && was < 1<<16 && n == was>>8|was&0xff<<8 && n != was
}
