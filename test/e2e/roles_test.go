//go:build linux

package e2e

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

func TestPublishNamesItsSender(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := newAPISite(t)
		const sender = `"publisher":"$api/token nightshift"`
		n.CLI("history", "set", "commands", "cmd/#", "--receipts")
		night, viewer := n.newAPIToken("nightshift", "operator"), n.newAPIToken("guest", "viewer")
		valve := n.Connect(persistent("valve", 600))
		valve.Sub(rawmqtt.Subscription{Filter: "cmd/#", Options: 1})

		says(t, s.askAs(night, "POST", "publish/report", keys{"topic": "cmd/a", "text": "private-payload", "qos": 1}), "status 200", `"client":"valve"`)
		says(t, s.askAs(night, "POST", "publish", keys{"topic": "cmd/b", "text": "99", "qos": 1, "retain": true}), "status 200")
		says(t, s.askAs(night, "GET", "retained/cmd/b", nil), sender)
		says(t, s.askAs(night, "POST", "publish/report", keys{"topic": "cmd/b", "qos": 1, "retain": true}), "status 200")
		says(t, s.askAs(night, "PUT", "retained/cmd/c", keys{"text": "1", "qos": 1}), "status 200")
		says(t, s.askAs(night, "POST", "retained/clear", keys{"name": "cmd/#"}), "status 200")
		want := strings.ReplaceAll(`publish|cmd/a|QoS 1, 15 bytes, token ID X|true
retained/set|cmd/b|QoS 1, 2 bytes, token ID X|true
retained/clear|cmd/b|QoS 1, 0 bytes, token ID X|true
retained/set|cmd/c|QoS 1, 1 bytes|true
retained/clear|cmd/#||true
`, "X", strings.Split(night, ".")[1])
		if got := n.auditOf("token nightshift"); got != want {
			t.Errorf("the audit log has\n%swant\n%s", got, want)
		}
		for _, path := range []string{"messages?filter=cmd/%23", "receipts?client=valve", "sessions/valve/messages"} {
			if got := s.askAs(night, "GET", path, nil); strings.Count(got, sender) != 5 {
				t.Errorf("%s does not name the sender five times: %s", path, got)
			}
		}

		says(t, s.askAs(viewer, "POST", "publish", keys{"topic": "cmd/a"}), "status 403")
		says(t, n.auditOf("token guest"), "publish|POST /v1/publish|from 127.0.0.1|false")

		if _, ack, _ := n.TryConnect(clean("$api/token nightshift")); ack == nil || ack.Reason != 0x85 {
			t.Errorf("a client that poses as the sender got %+v", ack)
		}
	})
}

func TestOperatorHasNoSideRoutes(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := newAPISite(t)
		n.CLI("connector", "set", s.file("erp.yaml", "name: erp\nfrom: [plant/#]\nwebhook:\n  url: http://"+freeAddress(t)+"/\n"))
		operator, root := n.newAPIToken("shift", "operator"), n.newAPIToken("root", "admin")
		for range 3 {
			says(t, s.askAs(operator, "POST", "publish", keys{"topic": "plant/a", "text": "1", "qos": 1}), "status 200")
		}
		for _, path := range []string{"session/purge", "session/kick", "session/end"} {
			says(t, s.askAs(operator, "POST", path, keys{"name": "$connect/erp"}), "status 403")
			says(t, n.auditOf("token shift"), path+"|$connect/erp||false")
		}
		for _, path := range []string{"clients/$connect%2Ferp", "sessions/$connect%2Ferp"} {
			says(t, s.askAs(operator, "DELETE", path, nil), "status 403")
		}
		says(t, s.askAs(operator, "POST", "session/purge", keys{"name": "$connect/erp/refused"}), "status 200")
		says(t, s.askAs(root, "POST", "session/purge", keys{"name": "$connect/erp"}), "status 200", `"purged_messages":3`)

		n.CLI("setting", "set", "presence", "retained")
		n.Connect(clean("valve"))
		says(t, s.askAs(operator, "POST", "retained/clear", keys{"name": "$presence/#"}), "status 403")
		for _, filter := range []string{"#", "+/#"} {
			says(t, s.askAs(operator, "POST", "retained/clear", keys{"name": filter}), `"cleared":0`)
		}
		if got := s.askAs(root, "POST", "retained/clear", keys{"name": "$presence/#"}); !strings.Contains(got, "status 200") || strings.Contains(got, `"cleared":0`) {
			t.Errorf("an admin cleared no presence message: %s", got)
		}
	})
}

func TestBannedPersonLosesTheDashboard(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := newAPISite(t)
		s.addPerson("dora", "api-admin")
		browser, withCertificate := s.logIn("dora", "pw-dora", "admin"), s.visitor()
		_, _, pair := s.certificate("dora")
		transport := withCertificate.http.Transport.(*http.Transport)
		transport.TLSClientConfig = s.ClientTLS.Clone()
		transport.TLSClientConfig.Certificates = append(transport.TLSClientConfig.Certificates, pair)
		withCertificate.everywhere("before the ban", "status 200")
		ctx, cancel := context.WithTimeout(inprocess.Context(t), patience)
		defer cancel()
		stream := browser.open(ctx, "", "GET", "watch/clients", nil)
		defer stream.Body.Close()

		n.CLI("ban", "add", "address", "127.0.0.0/8")
		browser.everywhere("after a ban of the address", "status 200")

		n.CLI("ban", "add", "user", "dora")
		says(t, browser.ask(n, "DELETE", "bans/user/dora", nil), "status 401")
		withCertificate.everywhere("after the ban", "status 401")
		says(t, s.tryLogin(n, "dora", "pw-dora"), "status 401")
		events, err := io.ReadAll(stream.Body)
		s.must(err)
		says(t, string(events), "event: problem")

		n.CLI("ban", "rm", "user", "dora")
		browser.everywhere("after the ban was lifted", "status 401")
		s.logIn("dora", "pw-dora", "admin")
	})
}
