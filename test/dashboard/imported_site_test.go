//go:build linux

package dashboard

import (
	"os"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
	"github.com/mqcluster/mqcluster/test/support/testcert"
)

// The site has its own CA, Mosquitto's kind of ACL rules and no roles.
func TestImportedSite(t *testing.T) {
	site, address := testcert.NewSite(t), setup.FreeAddress(t)
	c := startNodes(t, 1, "--listener", site.Listener(address)+",identity=cn")
	n := c.nodes[0]
	c.run("secret\n", "user", "add", "meter", "--stdin", "--data-dir", n.Dir)
	c.cli(n, "acl", "set", "user:meter", "allow request #", "allow receive park/b2/#")
	manageConnect(t, address, site.Device(t, "meter", 7), rawmqtt.Connect{ClientID: "m1"}).Close()
	b := c.open(t)
	if _, err := dialMQTT(n.Clients, "m1", "meter", "wrong", true); err == nil {
		t.Fatal("a wrong password was accepted")
	}

	b.goTo("admin/certificates?due=14")
	b.seeRow(map[string]string{"Name": "meter", "Status": "Expires soon", "Kind": "other CA"})
	b.shot("imported-certificates")
	b.click("Issue a certificate")
	b.see("dialog", "cannot connect to n1/site")
	b.click("Cancel")
	b.click("meter")
	b.see(".refusal", "wrong password")

	const explain = "admin/explain?user=meter&action=subscribe&topic="
	b.goTo(explain + "park/b1/x")
	b.see(".verdict", "Denied")
	b.goTo(explain + "park/%23")
	b.see(".verdict", "Allowed in part")

	b.goTo("admin/import")
	b.managePreview("meters.csv", "name,location\nmeter2,basement\n", "keep")
	b.see(".preview .banner.warning", "cannot connect to n1/site")
	b.seeRow(map[string]string{"User": "meter2", "Description": "basement"})
	b.shot("imported-sheet")
	_, files := b.manageImport("Import 1 user")
	setup.Must(t, os.WriteFile(site.CAFile, []byte(files["ca.pem"]), 0o600))
	await(t, "a connection with the downloaded files", func() bool { return manageSite{cluster: c, mutualTLS: address}.acceptsCert(files, "meter2") })

	checkViews(b, view{name: "imported-explain", path: explain + "park/%23", ready: says(".answer", "park/b2/#")},
		view{name: "imported-refusal", path: "devices/m1", ready: says(".refusal", "n1")})
}
