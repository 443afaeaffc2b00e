package fsm

import (
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// certificateTopic returns the topic to which the setting sparkplug.aware copies a message on topic, or "" if that is no
// Sparkplug birth (Sparkplug 3.0, chapter 10). The topic of a copy is none, so a copy is never copied.
func (v *visibleState) certificateTopic(topic string) string {
	if !v.limits.SparkplugAware {
		return ""
	}
	var namespace *tenancy.Namespace
	short := topic
	if t := v.tenants.OfTopic(topic); t != nil && v.reached >= levelV050 {
		namespace, short = t.Namespace, topic[tenancy.PrefixLen(t.Namespace, topic):]
	}
	if isBirthTopic(short) && (topics.Match("spBv1.0/+/NBIRTH/+", short) || topics.Match("spBv1.0/+/DBIRTH/+/+", short)) {
		return namespace.Topic(auth.SparkplugCertificates + short)
	}
	return ""
}

// publishCertificate publishes the retained copy of a Sparkplug birth, at the next position of the same entry.
// The limit retained.max_bytes does not apply, because a birth at QoS 0 cannot be refused. A tenant's quota does, as
// for a will.
func (a *applier) publishCertificate(topic string, birth *session.Message, from publisherInfo) {
	m := *birth
	_, hasRoom := a.tenants.OfTopic(topic).RetainedRoom()
	m.Topic, m.Retain, m.Receipt = topic, hasRoom || len(m.Payload) == 0, 0
	a.publishMessage(a.topicCache.Get(m.Topic), a.takePos(), &m, from)
}

// syncSparkplugAware follows a change of the setting sparkplug.aware. Switching it off deletes the park's
// certificates, which would become outdated and lose the protection of their original topics. Those of tenants count
// towards their quotas, and keep that protection until they are cleared.
func (ot *objectTable) syncSparkplugAware(was bool) {
	ot.policy = ot.policy.WithSparkplugAware(ot.limits.SparkplugAware)
	if was && !ot.limits.SparkplugAware {
		ot.batch.delPrefix(retainedKey(auth.SparkplugCertificates))
		ot.batch.needsSplit = true
	}
}
