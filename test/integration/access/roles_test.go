//go:build linux

package access

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

func TestPublishNamesItsSender(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := harness.NewAPISite(t)
		const sender = `"publisher":"$api/token nightshift"`
		n.CLI("history", "set", "commands", "cmd/#", "--receipts")
		night, viewer := n.NewAPIToken("nightshift", "operator"), n.NewAPIToken("guest", "viewer")
		valve := n.Connect(harness.Persistent("valve", 600))
		valve.Sub(rawmqtt.Subscription{Filter: "cmd/#", Options: 1})

		harness.Says(t, s.AskAs(night, "POST", "publish/report", harness.Fields{"topic": "cmd/a", "text": "private-payload", "qos": 1}), "status 200", `"client":"valve"`)
		harness.Says(t, s.AskAs(night, "POST", "publish", harness.Fields{"topic": "cmd/b", "text": "99", "qos": 1, "retain": true}), "status 200")
		harness.Says(t, s.AskAs(night, "GET", "retained/cmd/b", nil), sender)
		harness.Says(t, s.AskAs(night, "POST", "publish/report", harness.Fields{"topic": "cmd/b", "qos": 1, "retain": true}), "status 200")
		harness.Says(t, s.AskAs(night, "PUT", "retained/cmd/c", harness.Fields{"text": "1", "qos": 1}), "status 200")
		harness.Says(t, s.AskAs(night, "POST", "retained/clear", harness.Fields{"name": "cmd/#"}), "status 200")
		want := strings.ReplaceAll(`publish|cmd/a|QoS 1, 15 bytes, token ID X|true
retained/set|cmd/b|QoS 1, 2 bytes, token ID X|true
retained/clear|cmd/b|QoS 1, 0 bytes, token ID X|true
retained/set|cmd/c|QoS 1, 1 bytes|true
retained/clear|cmd/#|1 topic|true
`, "X", strings.Split(night, ".")[1])
		if got := n.AuditOf("token nightshift"); got != want {
			t.Errorf("the audit log has\n%swant\n%s", got, want)
		}
		for _, path := range []string{"messages?filter=cmd/%23", "receipts?client=valve", "sessions/valve/messages"} {
			if got := s.AskAs(night, "GET", path, nil); strings.Count(got, sender) != 5 {
				t.Errorf("%s does not name the sender five times: %s", path, got)
			}
		}

		harness.Says(t, s.AskAs(viewer, "POST", "publish", harness.Fields{"topic": "cmd/a"}), "status 403")
		harness.Says(t, n.AuditOf("token guest"), "publish|POST /v1/publish|from 127.0.0.1|false")

		if _, ack, _ := n.TryConnect(harness.Clean("$api/token nightshift")); ack == nil || ack.Reason != 0x85 {
			t.Errorf("a client that poses as the sender got %+v", ack)
		}
	})
}

func TestOperatorHasNoSideRoutes(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := harness.NewAPISite(t)
		n.CLI("connector", "set", s.File("erp.yaml", "name: erp\nfrom: [plant/#]\nwebhook:\n  url: http://"+harness.FreeAddress(t)+"/\n"))
		operator, root := n.NewAPIToken("shift", "operator"), n.NewAPIToken("root", "admin")
		for range 3 {
			harness.Says(t, s.AskAs(operator, "POST", "publish", harness.Fields{"topic": "plant/a", "text": "1", "qos": 1}), "status 200")
		}
		harness.Says(t, s.AskAs(operator, "POST", "session/purge", harness.Fields{"name": "$connect/erp"}), "status 403")
		for _, path := range []string{"clients/$connect%2Ferp", "sessions/$connect%2Ferp"} {
			harness.Says(t, s.AskAs(operator, "DELETE", path, nil), "status 403")
		}
		for _, operation := range []string{"session/purge", "session/kick", "session/end"} {
			harness.Says(t, n.AuditOf("token shift"), operation+"|$connect/erp||false")
		}
		harness.Says(t, s.AskAs(operator, "POST", "session/purge", harness.Fields{"name": "$connect/erp/refused"}), "status 200")
		harness.Says(t, s.AskAs(root, "POST", "session/purge", harness.Fields{"name": "$connect/erp"}), "status 200", `"purged_messages":3`)

		n.CLI("setting", "set", "presence", "retained")
		n.Connect(harness.Clean("valve"))
		harness.Says(t, s.AskAs(operator, "POST", "retained/clear", harness.Fields{"name": "$presence/#"}), "status 403")
		for _, filter := range []string{"#", "+/#"} {
			harness.Says(t, s.AskAs(operator, "POST", "retained/clear", harness.Fields{"name": filter}), `"cleared":0`)
		}
		if got := s.AskAs(root, "POST", "retained/clear", harness.Fields{"name": "$presence/#"}); !strings.Contains(got, "status 200") || strings.Contains(got, `"cleared":0`) {
			t.Errorf("an admin cleared no presence message: %s", got)
		}
	})
}

func TestBannedPersonLosesTheDashboard(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := harness.NewAPISite(t)
		s.AddPerson("dora", "api-admin")
		browser, withCertificate := s.LogIn("dora", "pw-dora", "admin"), s.Visitor()
		_, _, pair := s.Certificate("dora")
		transport := withCertificate.HTTP.Transport.(*http.Transport)
		transport.TLSClientConfig = s.ClientTLS.Clone()
		transport.TLSClientConfig.Certificates = append(transport.TLSClientConfig.Certificates, pair)
		withCertificate.Everywhere("before the ban", "status 200")
		ctx, cancel := context.WithTimeout(inprocess.Context(t), harness.Patience)
		defer cancel()
		stream := browser.Open(ctx, "", "GET", "watch/clients", nil)
		defer stream.Body.Close()

		n.CLI("ban", "add", "address", "127.0.0.0/8")
		browser.Everywhere("after a ban of the address", "status 200")

		n.CLI("ban", "add", "user", "dora")
		harness.Says(t, browser.Ask(n, "DELETE", "bans/user/dora", nil), "status 401")
		withCertificate.Everywhere("after the ban", "status 401")
		harness.Says(t, s.TryLogin(n, "dora", "pw-dora"), "status 401")
		events, err := io.ReadAll(stream.Body)
		s.Must(err)
		harness.Says(t, string(events), "event: problem")

		n.CLI("ban", "rm", "user", "dora")
		browser.Everywhere("after the ban was lifted", "status 401")
		s.LogIn("dora", "pw-dora", "admin")
	})
}
