package alarm

import (
	"crypto/rand"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

func TestRefusalsCountDevicesAndNotAssignedIDs(t *testing.T) {
	assigned := func(int) string { return fsm.AssignedIDPrefix + rand.Text() }
	inTenant := func(i int) string { return tenancy.ClientID("acme", assigned(i)) }
	chosen := func(i int) string { return fmt.Sprint("auto-door", i) }
	for _, c := range []struct {
		client      func(attempt int) string
		user        string
		addresses   int
		count, whom string
	}{
		{assigned, "contractor", 1, "1 device is", ": user contractor."},
		{inTenant, "acme.contractor", 1, "1 device is", ": user acme.contractor."},
		{assigned, "meter", 6, "6 devices are", ": user meter and 5 more."},
		{assigned, "", 1, "1 address is", ": 192.0.2.0."},
		{chosen, "door", 1, "6 devices are", ": auto-door5, auto-door4, auto-door3 and 3 more."},
	} {
		registry := problems.New(slog.New(slog.DiscardHandler))
		for i := range 6 {
			registry.Record(problems.Report{Reason: problems.SubscribeDenied, Client: c.client(i), User: c.user, Source: fmt.Sprint("192.0.2.", i%c.addresses)})
		}
		all := clientAlarms([]NodeStatus{{Troubles: registry.Troubles(DeviceName)}}, nil)
		if len(all) != 1 || !strings.HasPrefix(all[0].Text, c.count) || !strings.Contains(all[0].Text, c.whom) {
			t.Errorf("want %q and %q, got %+v", c.count, c.whom, all)
		}
		if left := registry.Troubles(DeviceName, "$user/contractor"); (len(left) == 0) != (c.user == "contractor") {
			t.Errorf("user %q, with the contractor silenced: got %+v", c.user, left)
		}
	}
}

// refusedCertificate is the report of a failed handshake, whose text names the certificate as that of package tls does.
func refusedCertificate(name, code, address string) problems.Report {
	return problems.Report{
		Reason: "listener_tls", Cause: fmt.Sprintf("the certificate of %q failed: replace it", name), Code: code, Source: address,
		Certificate: problems.Certificate{Name: name, Serial: "1f"},
	}
}

// alarmsAfter returns the alarms of a node that has recorded each report the given number of times.
func alarmsAfter(times int, policy *auth.Policy, reports ...problems.Report) []api.Alarm {
	registry := problems.New(slog.New(slog.DiscardHandler))
	for _, r := range slices.Repeat(reports, times) {
		registry.Record(r)
	}
	return clientAlarms([]NodeStatus{{Troubles: registry.Troubles(DeviceName)}}, policy)
}

func TestCertificatesThatFailTogetherAreOneAlarm(t *testing.T) {
	for code, noun := range map[string]string{"expired": "devices", "revoked": "devices", "unknown_authority": "addresses", "": "addresses"} {
		var reports []problems.Report
		for i := range 500 { // Each tries once.
			address := fmt.Sprintf("2001:db8:%x::1", i)
			if noun == "devices" {
				address = "192.0.2.1" // They are told apart even behind one NAT.
			}
			reports = append(reports, refusedCertificate(fmt.Sprint("m", i), code, address))
		}
		if all := alarmsAfter(1, nil, reports[:4]...); len(all) != 0 {
			t.Errorf("code %q: four single attempts raise %+v", code, all)
		}
		all := alarmsAfter(1, nil, reports...)
		if len(all) != 1 || all[0].Count != 500 || !strings.HasPrefix(all[0].Text, "500 "+noun+" are being refused") {
			t.Fatalf("code %q: got %d alarms, beginning with %+v", code, len(all), all[:min(len(all), 1)])
		}
		if zh := all[0].SymptomZH; strings.Contains(zh, "certificate") || !strings.Contains(zh, "证书") {
			t.Errorf("code %q: the Chinese text is %q", code, zh)
		}
	}
}

func TestRefusedCertificateNamesItsDeviceAndPlace(t *testing.T) {
	policy := auth.NewPolicy(1, slices.Values([]auth.User{{Name: "m1", Description: "3号楼"}}), nil)
	for _, c := range []struct{ name, code, want string }{
		{"m1", "expired", "1 台设备正被拒绝（客户端证书已过期）：m1（3号楼）。"},
		{"", "expired", "1 个地址正被拒绝（客户端证书已过期）：192.0.2.1。"},
		{"m1", "unknown_authority", "1 个地址正被拒绝（客户端证书的 CA 不受信任）：192.0.2.1。"}, // It need not be our m1.
		{"m1", "insecure_signature", "1 个地址正被拒绝（客户端证书的签名算法不安全，例如 SHA-1）：192.0.2.1。"},
		{"m1", "wrong_usage", "1 个地址正被拒绝（客户端证书的用途不包括客户端认证）：192.0.2.1。"},
	} {
		if all := alarmsAfter(3, policy, refusedCertificate(c.name, c.code, "192.0.2.1")); len(all) != 1 || all[0].SymptomZH != c.want {
			t.Errorf("want %q, got %+v", c.want, all)
		}
	}
}

// The causes of one reason share a record, and only the first alarm is sent.
func TestRecordedRefusalCountsAllItsCauses(t *testing.T) {
	none := problems.Report{Reason: "listener_tls", Cause: "client sent no certificate: get one", Source: "192.0.2.9"}
	reports := []problems.Report{
		refusedCertificate("m1", "expired", "192.0.2.1"), refusedCertificate("m2", "expired", "192.0.2.2"),
		refusedCertificate("m3", "revoked", "192.0.2.3"), none,
	}
	scanner := problems.Report{Reason: "listener_tls", Cause: "plain text on a TLS port: enable TLS", Source: "192.0.2.66"}
	password := problems.Report{Reason: problems.WrongPassword, Client: "m4", Source: "192.0.2.4"}
	all := alarmsAfter(1, nil, append(slices.Repeat(append(reports, password), 3), scanner)...)
	recorded := indexByKey(all)
	if len(all) != 4 || len(recorded) != 2 {
		t.Fatalf("got %+v", all)
	}
	first := recorded["clients_refused//listener_tls"]
	if first.Count != 4 {
		t.Errorf("the recorded alarm counts %d", first.Count)
	}
	for _, text := range []string{first.Symptom, first.SymptomZH} {
		for name, want := range map[string]bool{"m1": true, "m2": true, "m3": true, "192.0.2.9": true, "m4": false, "192.0.2.66": false} {
			if strings.Contains(text, name) != want {
				t.Errorf("%q: naming %s must be %t", text, name, want)
			}
		}
	}
}

func TestFailedHandshakeHasAChineseCause(t *testing.T) {
	all := alarmsAfter(3, nil, problems.Report{Reason: "listener_tls", Cause: "m1 failed: replace it", Source: "192.0.2.1"})
	if len(all) != 1 || !strings.Contains(all[0].TextZH, "TLS 握手失败：“m1 failed”") || !strings.Contains(all[0].Text, "refused, m1 failed: 192.0.2.1") {
		t.Errorf("got %+v", all)
	}
}

func TestRepeatedQoS2MessageRaisesNoAlarm(t *testing.T) {
	registry := problems.New(slog.New(slog.DiscardHandler))
	registry.Record(problems.Report{Reason: problems.QoS2Repeated, Client: "meter", Count: 1000})
	troubles := registry.Troubles(DeviceName)
	if all := clientAlarms([]NodeStatus{{Troubles: troubles}}, nil); len(troubles) != 1 || len(all) > 0 {
		t.Errorf("%+v raise %+v", troubles, all)
	}
}
