package apply

import (
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	connectorapi "github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/ops/connectors"
)

// An older node would ignore the key, and count the wrong responses as delivered.
func TestWebhookExpectNeedsItsLevel(t *testing.T) {
	const file = "connectors:\n  h: {from: [a], webhook: {url: 'http://127.0.0.1:2', expect: {status: [303], body: saved}}}\n"
	newSite(t, fsm.LevelLarge).rejects(file, "", "webhook.expect")
	s := newSite(t, fsm.LevelV040)
	s.writes(1, file, "")
	s.writes(0, s.text(), "")
}

func TestConnectorEditKeepsStoredSecrets(t *testing.T) {
	s := newSite(t, fsm.Level)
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
