package apply

import (
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	connectorapi "github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/ops/connectors"
)

// Connectors are stored with various levels, and apply compares the whole command with the stored one.
func TestUnchangedConnectorKeepsItsVersionAndQueue(t *testing.T) {
	// It has no secrets, whose encryption differs each time.
	const definition = "from: [a], queue: {max_messages: 10}, kafka: {brokers: ['127.0.0.1:2'], plaintext: true, topic: t}"
	for _, level := range []uint32{0, 15, 17, 20, 21} {
		s := newSite(t)
		q := connectorapi.Request{Name: "h", Text: "{name: h, " + definition + "}"}
		item, err := s.Connectors.PutCommand(t.Context(), q)
		if err != nil {
			t.Fatal(err)
		}
		item.GetConnectorPut().Level = level
		s.node.MustPropose(item)
		s.node.Publish("a", 3, time.Now())
		version := s.node.Store.Connectors()["h"].Version

		editor := &connectors.Service{Store: s.node.Store, Connectors: s.Connectors, Changes: s.Changes}
		if _, err := editor.SetConnector(t.Context(), q); err != nil {
			t.Fatal(err)
		}
		s.writes(0, "connectors:\n  h: {"+definition+"}\n", "", "1 unchanged")
		s.writes(0, s.text(), "")
		account, err := s.node.Store.Account("h")
		if now := s.node.Store.Connectors()["h"].Version; err != nil || now != version || account.Waiting != 3 {
			t.Errorf("level %d: version %d, then %d; %d messages wait; %v", level, version, now, account.Waiting, err)
		}
	}
}

func TestConnectorEditKeepsStoredSecrets(t *testing.T) {
	s := newSite(t)
	s.writes(1, "connectors:\n  hook:\n    from: [first]\n    webhook:\n      url: https://192.0.2.1/secret-path\n      token_env: A\n", "")
	editor := &connectors.Service{Store: s.node.Store, Connectors: s.Connectors, Changes: s.Changes}
	d, err := editor.ConnectorDefinition(t.Context(), "hook")
	if err != nil {
		t.Fatal(err)
	}
	s.says("\n"+d.Text, []string{"\nwebhook:\n", "token_file: (stored)"})
	edit := func(old, text string) (api.Change, error) {
		return editor.EditConnector(t.Context(), connectorapi.Edit{Name: "hook", Text: strings.ReplaceAll(d.Text, old, text), IfVersion: d.Version})
	}
	if c, err := edit("first", "first"); err != nil || c.Index != 0 {
		t.Errorf("an unchanged definition: %+v, %v", c, err)
	}
	if _, err := edit("192.0.2.1", "192.0.2.2"); fault.KindOf(err) != fault.Invalid {
		t.Errorf("stored secrets for another server: %v", err)
	}
	if _, err := edit("first", "second"); err != nil {
		t.Fatal(err)
	}
	if put := s.node.Store.Connectors()["hook"].Put; !strings.Contains(string(put.Spec), "second") ||
		!strings.Contains(string(put.Sealed), "secret-a") || !strings.Contains(string(put.Sealed), "secret-path") {
		t.Errorf("after the edit: %v", put)
	}
	if _, err := edit("first", "third"); fault.KindOf(err) != fault.Conflict {
		t.Errorf("an edit of the earlier version: %v", err)
	}
}
