package connector

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/connector/bridge"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// parseAndCheck is parseRequest, followed by a check for conflicts with the existing connectors.
func (m *Manager) parseAndCheck(q connector.Request) (*spec.Spec, error) {
	s, err := parseRequest(q)
	if err != nil {
		return nil, err
	}
	return s, CheckConflicts(s, m.Specs())
}

// parseRequest parses and validates the connector definition in q, and loads its secrets from q.Files.
func parseRequest(q connector.Request) (*spec.Spec, error) {
	s, err := spec.Parse([]byte(q.Text))
	if err == nil {
		err = s.LoadFiles(func(name string) (string, error) {
			text, ok := q.Files[name]
			if !ok {
				return "", fmt.Errorf("the request does not include the file %s", name)
			}
			return text, nil
		})
	}
	if err != nil {
		return nil, fault.As(fault.Invalid, err)
	}
	if s.Name != q.Name {
		return nil, fault.Errorf(fault.Invalid, "the request is for connector %q, but its definition is for %q: use the same name in both", q.Name, s.Name)
	}
	if err := s.CheckMoveKeys(fsm.MoveConnector); err != nil {
		return nil, fault.As(fault.Invalid, err)
	}
	return s, nil
}

// Specs returns the definitions of all connectors by name, without secrets. The caller must not modify them.
func (m *Manager) Specs() map[string]*spec.Spec {
	all := map[string]*spec.Spec{}
	for name, rec := range m.Store.Connectors() {
		all[name] = m.specOf(rec)
	}
	return all
}

// CheckConflicts fails if s conflicts with another bridge in all, or switches between bridge and sink.
func CheckConflicts(s *spec.Spec, all map[string]*spec.Spec) error {
	for _, name := range slices.Sorted(maps.Keys(all)) {
		ours, other := s.MQTT, all[name].MQTT
		switch {
		case name == s.Name && (ours == nil) != (other == nil):
			return fault.ConnectorKindChanged.New(name)
		case name == s.Name || ours == nil || other == nil:
		default:
			if err := ours.CheckConflict(name, other); err != nil {
				return fault.As(fault.Conflict, err)
			}
		}
	}
	return nil
}

// PutCommand validates the definition in q, and returns the Raft command that creates or replaces the connector.
func (m *Manager) PutCommand(ctx context.Context, q connector.Request) (*logpb.Item, error) {
	s, err := m.parseAndCheck(q)
	if err != nil {
		return nil, err
	}
	return m.buildPut(ctx, s, q)
}

// buildPut returns the Raft command that stores s, parsed from q, with its secrets encrypted. It fails if
// the edit would lose queued messages and q.Force is unset.
func (m *Manager) buildPut(ctx context.Context, s *spec.Spec, q connector.Request) (*logpb.Item, error) {
	put := &logpb.ConnectorPut{Name: s.Name, Qos0: s.QoS0, Births: s.Map != nil && s.Map.Sparkplug}
	item := &logpb.Item{Kind: &logpb.Item_ConnectorPut{ConnectorPut: put}}
	// Nothing needs the stored level, but apply compares the whole command to decide whether the connector has changed.
	put.Level = m.Store.Connectors()[s.Name].GetPut().GetLevel()
	if s.Since != "" {
		if err := m.setBackfillStart(put, s); err != nil {
			return nil, err
		}
	}
	for _, sub := range s.Subscriptions() {
		put.Subscriptions = append(put.Subscriptions, fsm.SubscriptionRecord(sub))
	}
	if loss, err := m.describeEditLoss(s); err != nil {
		return nil, err
	} else if loss != "" && !q.Force {
		return nil, fault.ConnectorEditLoses.New(loss)
	}
	var err error
	if put.MaxMessages, put.MaxBytes, err = s.Queue.Limits(); err != nil {
		return nil, err
	}
	if put.Spec, err = json.Marshal(s); err != nil || s.Login().Secrets == (spec.Secrets{}) {
		return item, err
	}
	plain, err := json.Marshal(s.Login().Secrets) //nolint:gosec // it is sealed on the next line
	if err == nil {
		put.Sealed, err = m.Sealer.Seal(ctx, s.Name, plain)
	}
	return item, err
}

func (m *Manager) specWithSecrets(put *logpb.ConnectorPut) (*spec.Spec, error) {
	s := new(spec.Spec)
	if err := json.Unmarshal(put.GetSpec(), s); err != nil || len(put.Sealed) == 0 {
		return s, err
	}
	plain, err := m.Sealer.Unseal(put.Name, put.Sealed)
	if err != nil {
		return nil, err
	}
	return s, json.Unmarshal(plain, &s.Login().Secrets)
}

// cachedSpec is one version of a connector's parsed definition, without secrets.
type cachedSpec struct {
	version uint64
	spec    *spec.Spec
}

// specOf returns the cached definition of rec, without secrets. The caller must not modify it.
func (m *Manager) specOf(rec *logpb.Connector) *spec.Spec {
	known := *cmp.Or(m.specCache.Load(), new(map[string]cachedSpec))
	if p := known[rec.GetPut().GetName()]; p.spec != nil && p.version == rec.Version {
		return p.spec
	}
	s, next := new(spec.Spec), map[string]cachedSpec{}
	_ = json.Unmarshal(rec.GetPut().GetSpec(), s) // The runner reports a malformed definition.
	maps.Copy(next, known)
	next[rec.GetPut().GetName()] = cachedSpec{rec.GetVersion(), s}
	maps.DeleteFunc(next, func(name string, _ cachedSpec) bool { return m.Store.Connectors()[name] == nil })
	m.specCache.Store(&next)
	return s
}

// previousRules returns the topic rules of a bridge's earlier versions, newest first.
func previousRules(rec *logpb.Connector) (all []spec.Rules) {
	for _, former := range slices.Backward(rec.GetFormers()) {
		if s := new(spec.Spec); json.Unmarshal(former.Spec, s) == nil && s.MQTT != nil {
			all = append(all, s.MQTT.Topics)
		}
	}
	return all
}

// AcceptBridge recognises another cluster's bridge by its CONNECT properties, or returns nil. It returns the
// CONNACK properties, and a predicate for the messages that a bridge from here already carries to that
// cluster. The broker withholds those, so that they do not cross twice.
func (m *Manager) AcceptBridge(properties []codec.UserProperty) ([]codec.UserProperty, func(*session.Message) bool) {
	peer, answer := bridge.AcceptPeer(m.clusterName(), properties)
	if peer == nil {
		return nil, nil
	}
	return answer, func(msg *session.Message) bool {
		for _, rec := range m.Store.Connectors() {
			if rec.Remote.GetCluster() != peer.Cluster || msg.Stamp != 0 && msg.Stamp <= rec.Stamp {
				continue
			}
			if s := m.specOf(rec).MQTT; s != nil && peer.AlreadyGets(msg, s.Topics) {
				return true
			}
		}
		return false
	}
}
