package migrate

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"regexp"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/migrate/mosquitto"
)

// plannedBridge is the connector that replaces one "connection" section of mosquitto.conf.
type plannedBridge struct {
	connector.Request
	spec    *spec.MQTT
	noteKey string
}

func (p *Plan) planBridges() {
	for i := range p.cfg.Bridges {
		b := &p.cfg.Bridges[i]
		q, m, err := p.connectorRequest(b)
		for _, earlier := range p.bridges {
			if err == nil && earlier.Name == q.Name {
				err = fmt.Errorf("an earlier bridge also becomes the connector %s: rename one of them", q.Name)
			} else if err == nil {
				err = m.CheckConflict(earlier.Name, earlier.spec)
			}
		}
		if err != nil {
			p.rejected[b.NoteKey()] = "the bridge was not imported: " + err.Error()
		} else {
			p.bridges = append(p.bridges, plannedBridge{q, m, b.NoteKey()})
		}
	}
}

func (p *Plan) connectorRequest(b *mosquitto.Bridge) (q connector.Request, _ *spec.MQTT, err error) {
	s, err := bridgeSpec(b)
	if err != nil {
		return q, nil, err
	}
	text, err := s.EncodeYAML()
	if err == nil {
		s, err = spec.Parse(text)
	}
	if err != nil {
		return q, nil, err
	}
	q = connector.Request{Name: s.Name, Text: string(text), Files: map[string]string{}, IfAbsent: true}
	return q, s.MQTT, s.LoadFiles(func(name string) (_ string, err error) {
		content := []byte(b.Password)
		if name != s.MQTT.PasswordFile {
			content, err = p.files.ReadFile(name)
		}
		q.Files[name] = string(content)
		return q.Files[name], err
	})
}

func bridgeSpec(b *mosquitto.Bridge) (*spec.Spec, error) {
	if len(b.Addresses) == 0 {
		return nil, errors.New("no address is configured")
	}
	// Mosquitto splits off the port at the last colon, and defaults to 1883 even with TLS.
	scheme, host, port := "tcp", b.Addresses[0], "1883"
	if before, after, found := strings.CutLast(host, ":"); found {
		host, port = strings.Trim(before, "[]"), after
	}
	if b.TLS || b.CAFile != "" {
		scheme = "tls"
	}
	m := &spec.MQTT{
		Address: scheme + "://" + net.JoinHostPort(host, port), ClientID: b.ClientID,
		KeepAlive: spec.Duration(time.Duration(b.KeepAlive) * time.Second),
		Login:     spec.Login{User: b.User, CAFile: b.CAFile, CertFile: b.CertFile, KeyFile: b.KeyFile}, Topics: make(spec.Rules, len(b.Topics)),
	}
	name := cmp.Or(strings.TrimLeft(regexp.MustCompile(`[^A-Za-z0-9._-]+`).ReplaceAllString(b.Name, "-"), "._-"), fmt.Sprint("bridge-", b.Line))
	if b.Password != "" {
		m.PasswordFile = name + ".password"
	}
	if b.NoTryPrivate {
		m.TryPrivate = new(false)
	}
	if b.Version311 {
		m.Version = "3.1.1"
	}
	if b.NoRetain {
		m.Retain = new(false)
	}
	if scheme == "tls" { // Mosquitto ignores it otherwise
		m.ALPN = b.ALPN
	}
	for i, line := range b.Topics {
		if err := m.Topics[i].UnmarshalText([]byte(line)); err != nil {
			return nil, err
		}
	}
	return &spec.Spec{Name: name, MQTT: m}, nil
}

// sendBridges creates the connectors. It runs last, so that their messages reach the imported subscriptions.
func (s *importSender) sendBridges() error {
	p := s.plan
	for _, b := range p.bridges {
		ctx, done := s.newContext()
		change, err := s.client.SetConnector(ctx, b.Request)
		done()
		switch kind := fault.KindOf(err); {
		case kind == fault.Invalid, kind == fault.Conflict, kind == fault.NotFound, kind == fault.Denied:
			p.rejected[b.noteKey] = "the bridge was not imported: " + err.Error()
		case err != nil:
			return fmt.Errorf("the import did not finish; run it again: %w", err)
		case change.Index == 0:
			p.addNote(mosquitto.NotNeeded, "connection "+b.Name, "a connector with this name already exists and was left unchanged")
		default:
			p.imported["connectors"]++
		}
	}
	p.markRejectedNotes()
	return nil
}
