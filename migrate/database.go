package migrate

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/migrate/mosquitto"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

func (p *Plan) planDatabase() error {
	name := p.cfg.Database
	data, zeros, err := p.files.ReadDatabase(name)
	if errors.Is(err, fs.ErrNotExist) {
		p.addNote(mosquitto.NotNeeded, name, "the database file does not exist: either mosquitto has not written it yet, or this is a path inside a container; in that case, use --map to specify the directory on this machine")
		return nil
	}
	if err != nil {
		return fmt.Errorf("cannot read the database: %w", err)
	}
	if len(data) == 0 {
		p.addNote(mosquitto.NotNeeded, name, "the database is empty, so mosquitto would also start with no data: if you expected retained messages and sessions, look for a backup")
		return nil
	}
	db, notes, err := mosquitto.ReadDatabase(name, data, zeros)
	if err != nil {
		return err
	}
	p.notes = append(p.notes, notes...)
	p.planRetained(db)
	p.planSessions(db)
	return nil
}

func (p *Plan) planSessions(db *mosquitto.Database) {
	var unsubscribed []string
	for _, c := range db.Clients {
		v, why := p.planSession(db, c)
		if v == mosquitto.Taken && len(c.Subscriptions) == 0 {
			unsubscribed = append(unsubscribed, c.ID)
		}
		p.notes = append(p.notes, mosquitto.Note{
			File: p.cfg.Database, Verdict: v, Why: why,
			Text: fmt.Sprintf("session of client %s, %d subscriptions, %d messages", c.ID, len(c.Subscriptions), len(c.Queue)),
		})
	}
	p.noteUnsubscribed(unsubscribed)
}

// noteUnsubscribed reports the imported sessions that have no subscription. They are the only sign of share groups in a database.
func (p *Plan) noteUnsubscribed(clients []string) {
	const maxNamed = 10
	if len(clients) == 0 {
		return
	}
	p.notes = append(p.notes, mosquitto.Note{
		File: p.cfg.Database, Verdict: mosquitto.NotSupported,
		Text: fmt.Sprintf("%d sessions without a subscription, such as %.500s", len(clients), strings.Join(clients[:min(len(clients), maxNamed)], ", ")),
		Why: "mosquitto does not save shared subscriptions ($share), so these clients may be workers: every worker must subscribe again " +
			"before the publishers move, or their jobs have no subscriber; a client that only publishes needs nothing",
	})
}

// maxPayloadBytes is the largest payload that fits into an import batch.
const maxPayloadBytes = 8 << 20

func (p *Plan) planRetained(db *mosquitto.Database) {
	system, expired, huge := 0, 0, 0
	for _, m := range db.Retained {
		for _, t := range p.tenants {
			m = t.storedMessage(m)
		}
		one, alive := p.convertMessage(m)
		one.QoS = m.QoS
		switch err := one.CheckRetained(); {
		case strings.HasPrefix(m.Topic, "$SYS"):
			system++
		case !alive:
			expired++
		case len(m.Payload) > maxPayloadBytes:
			huge++
		case err != nil:
			p.notes = append(p.notes, mosquitto.Note{File: p.cfg.Database, Text: fmt.Sprintf("retained message %.200s", m.Topic), Verdict: mosquitto.NotSupported, Why: err.Error()})
		default:
			p.retained = append(p.retained, m)
		}
	}
	count := func(n int, v mosquitto.Verdict, what, why string) {
		if n > 0 {
			p.notes = append(p.notes, mosquitto.Note{File: p.cfg.Database, Text: fmt.Sprintf("%d retained messages%s", n, what), Verdict: v, Why: why})
		}
	}
	count(len(p.retained), mosquitto.Taken, "", "imported as retained messages")
	count(system, mosquitto.NotNeeded, " under $SYS", "the nodes publish their own $SYS topics")
	count(expired, mosquitto.NotNeeded, " that have expired", "expired messages are never delivered")
	count(huge, mosquitto.NotSupported, " larger than 8 MiB", "publish them again, splitting any that are larger than 16 MiB")
}

// convertMessage converts m without its QoS and delivery state, and reports whether it is still unexpired.
func (p *Plan) convertMessage(m *mosquitto.Message) (api.ImportMessage, bool) {
	out := api.ImportMessage{Topic: m.Topic, Payload: m.Payload, Properties: m.Properties, Publisher: m.Source}
	if m.Expires.IsZero() {
		return out, true
	}
	left := m.Expires.Sub(p.now)
	out.Expiry = new(uint32(min(max(math.Ceil(left.Seconds()), 0), math.MaxUint32)))
	return out, left > 0
}

// planSession adds c's session to the plan if it can be imported, and returns the report's verdict and reason.
func (p *Plan) planSession(db *mosquitto.Database, c *mosquitto.Client) (mosquitto.Verdict, string) {
	s := api.ImportSession{Client: c.ID, User: c.User, Expiry: c.Expiry, Remaining: c.Expiry}
	if !c.Expires.IsZero() {
		left := c.Expires.Sub(p.now)
		if left <= 0 {
			return mosquitto.NotNeeded, "the session has expired"
		}
		s.Remaining = uint32(min(math.Ceil(left.Seconds()), math.MaxUint32-1))
		if s.Expiry == math.MaxUint32 {
			s.Expiry = uint32(max(int64(p.cfg.Limits.PersistentExpiration), int64(s.Remaining)))
		}
	}
	owner, err := p.sessionOwner(c)
	switch {
	case c.ID == "":
		return mosquitto.NotSupported, "the session has no client ID: the client must subscribe again"
	case s.Expiry == 0:
		return mosquitto.NotNeeded, "the session expires when its connection closes"
	case len(p.cfg.Bridges) > 0 && strings.HasPrefix(c.ID, "local."):
		return mosquitto.NotNeeded, "the session belongs to a bridge, and a connector starts with an empty queue"
	case err != nil:
		return mosquitto.NotSupported, err.Error()
	case db.Version < 6 && len(owner.users) > 0:
		return mosquitto.NotSupported, "this database version does not record the session's user, and in mqcluster a session belongs to one user: run mosquitto 2.0 on the database until every client has connected once, or have the clients subscribe again"
	}
	s.Client = tenancy.ClientID(owner.tenant, c.ID)
	if n := owner.storeClient(c); n > 0 {
		owner.addNote(mosquitto.NotSupported, fmt.Sprintf("%d subscriptions and messages of client %s", n, c.ID),
			"their topics are outside the mount point, or reserved without it, such as $share and $SYS: the client must subscribe again")
	}
	for _, sub := range c.Subscriptions {
		s.Subscriptions = append(s.Subscriptions, api.ImportSubscription{
			Filter: sub.Filter, QoS: sub.QoS, ID: sub.ID, NoLocal: sub.NoLocal, RetainAsPublished: sub.RetainAsPublished,
		})
	}
	qos0, huge := p.planQueue(&s, c)
	s.Total = len(s.Queue)
	if err := s.Check(); err != nil {
		return mosquitto.NotSupported, "the session is not imported, so the client must subscribe again: " + err.Error()
	}
	p.sessions = append(p.sessions, s)
	if owner.usesCertIdentity() && c.User != "" {
		owner.addUser(api.ImportUser{Name: c.User}, p.cfg.Database)
	}
	why := "the session is kept until its client reconnects as user " + c.User
	if c.User == "" {
		why = "the session is kept until its client reconnects without a user name"
	}
	if owner != p {
		why += ", in tenant " + owner.tenant
	}
	if c.UserUncertain {
		why += "; this version of mosquitto sometimes records another client's user name for an anonymous client: if this client is anonymous, remove the session with mqcluster session end"
	}
	if qos0 > 0 {
		why += fmt.Sprintf("; %d QoS 0 messages are not imported", qos0)
	}
	if huge > 0 {
		why += fmt.Sprintf("; %d messages larger than 8 MiB are not imported", huge)
	}
	return mosquitto.Taken, why
}

// planQueue copies c's queued and incoming QoS 2 messages to s. It returns the numbers of QoS 0 messages and
// of oversized messages that it skipped.
func (p *Plan) planQueue(s *api.ImportSession, c *mosquitto.Client) (qos0, huge int) {
	for _, q := range c.Queue {
		m, alive := p.convertMessage(q.Message)
		if q.QoS == 0 {
			qos0++
		}
		if len(m.Payload) > maxPayloadBytes {
			huge++
			continue
		}
		if q.QoS == 0 || !alive && q.State == mosquitto.Waiting {
			continue
		}
		m.QoS, m.Retain, m.SubscriptionID = q.QoS, q.Retain, q.SubscriptionID
		if q.State != mosquitto.Waiting {
			m.PacketID, m.State = q.PacketID, byte(q.State)
		}
		s.Queue = append(s.Queue, m)
	}
	for _, q := range c.Incoming {
		if m, alive := p.convertMessage(q.Message); alive {
			m.QoS, m.PacketID, m.Retain = 2, q.PacketID, q.Message.Retain
			s.Incoming = append(s.Incoming, m)
		}
	}
	return qos0, huge
}
