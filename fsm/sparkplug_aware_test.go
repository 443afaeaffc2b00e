package fsm

import (
	"errors"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

const certificateTopic = auth.SparkplugCertificates + birthTopic

// wantCertificates checks the retained messages under $sparkplug, each given as TOPIC=PAYLOAD.
func (r *tape) wantCertificates(want ...string) {
	r.t.Helper()
	var got []string
	v := r.store.View()
	err := v.Retained("$sparkplug/#", nil, v.Pos(), func(_ session.Pos, m *session.Message) bool {
		got = append(got, m.Topic+"="+string(m.Payload))
		return true
	})
	if diff := cmp.Diff(want, got); errors.Join(err, v.Close()) != nil || diff != "" {
		r.t.Errorf("%v\n%s", err, diff)
	}
}

func TestCertificateIsStoredByTheEntryOfItsBirth(t *testing.T) {
	r := newTape(t)
	r.announce(birthTopic, "early")
	r.wantCertificates()
	if n := testing.AllocsPerRun(10, func() { r.store.Queues(birthTopic) }); n != 0 || r.store.Queues(birthTopic) {
		t.Errorf("while the setting is off, a birth goes through the log or costs %v allocations", n)
	}

	r.set("sparkplug.aware", "on")
	for topic, isBirth := range map[string]bool{
		birthTopic: true, "spBv1.0/g/DBIRTH/n/d": true,
		"spBv1.0/g/NDATA/n": false, "spBv1.0/g/DBIRTH/n": false, birthTopic + "/d": false, "spAv1.0/g/NBIRTH/n": false,
		birthTopic + strings.Repeat("n", maxBirthTopicLen): false, certificateTopic: false,
	} {
		at := r.announce(topic, "first")
		copied := r.published(auth.SparkplugCertificates+topic) == 1
		if r.store.Queues(topic) != isBirth || copied != isBirth || r.published(auth.SparkplugCertificates+auth.SparkplugCertificates+topic) > 0 {
			t.Fatalf("%.80s: copied is %t", topic, copied)
		}
		if isBirth && (r.events[0].Pos != at || r.events[0].Message.Retain || r.events[1].Pos != at+1) {
			t.Errorf("%s: the copy does not follow the unchanged birth: %+v", topic, r.events)
		}
	}
	r.announce(birthTopic, "second")
	r.wantCertificates(auth.SparkplugCertificates+"spBv1.0/g/DBIRTH/n/d=first", certificateTopic+"=second")
	r.same()
}

func TestSwitchingOffDeletesCertificates(t *testing.T) {
	r := newTape(t)
	publish := func(topic string, retain bool, expiry *uint32) {
		r.admin("a", &logpb.Item{Kind: &logpb.Item_AdminPublish{AdminPublish: &logpb.AdminPublish{
			Topic: topic, Payload: []byte("x"), Retain: retain, Expiry: expiry,
		}}})
	}
	publish("$sparkplug/certificates2", true, nil)
	r.set("sparkplug.aware", "on")
	publish(birthTopic, false, new(uint32(60)))
	r.set("sparkplug.aware", "")
	r.wantCertificates("$sparkplug/certificates2=x")

	// The expiry index must not depend on whether the deletion and this message share a Pebble batch.
	publish(certificateTopic, true, nil)
	r.set("sparkplug.aware", "off")
	r.wantCertificates(certificateTopic+"=x", "$sparkplug/certificates2=x")
	r.same()
}

func TestCertificatesStayReserved(t *testing.T) {
	r := newTape(t)
	r.admin("a", &logpb.Item{Kind: &logpb.Item_AclPut{AclPut: &logpb.AclPut{
		Subject: "*", Rules: []*logpb.Rule{{Allow: true, Action: uint32(auth.Both), Filter: "$sparkplug/#"}},
	}}})
	_, epoch := r.connect("a", &logpb.Claim{Client: "c", Will: &logpb.Will{Topic: certificateTopic, Payload: []byte("forged"), Retain: true}})
	r.set("sparkplug.aware", "on")
	r.admin("a", &logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{Client: "c", Epoch: epoch, Will: true}}})
	r.wantCertificates()

	// A large file rebuilds the policy.
	var changes []*logpb.ObjectChange
	for i := range minBulkChanges {
		changes = append(changes, declaredUser(strconv.Itoa(i)))
	}
	r.mustApply(applyItem("team", changes...))
	for s := range r.beforeAndAfterRestart {
		if !s.Policy().IsSparkplugCertificate(certificateTopic) {
			t.Error("the policy does not have the setting")
		}
	}
}
