package fsm

import (
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// needsCertificate reports whether a message on topic is a Sparkplug birth that the setting sparkplug.aware
// copies (Sparkplug 3.0, chapter 10). The topic of a copy does not match, so a copy is never copied.
func (l *Limits) needsCertificate(topic string) bool {
	return l.SparkplugAware && isBirthTopic(topic) &&
		(topics.Match("spBv1.0/+/NBIRTH/+", topic) || topics.Match("spBv1.0/+/DBIRTH/+/+", topic))
}

// publishCertificate publishes the retained copy of a Sparkplug birth, at the next position of the same entry.
// The limit retained.max_bytes does not apply, because a birth at QoS 0 cannot be refused.
func (a *applier) publishCertificate(birth *session.Message, from publisherInfo) {
	m := *birth
	m.Topic, m.Retain, m.Receipt = auth.SparkplugCertificates+birth.Topic, true, 0
	a.publishMessage(a.topicCache.Get(m.Topic), a.takePos(), &m, from)
}

// syncSparkplugAware follows a change of the setting sparkplug.aware. Switching it off deletes the
// certificates, which would become outdated and lose the protection of their original topics.
func (a *applier) syncSparkplugAware(was bool) {
	a.policy = a.policy.WithSparkplugAware(a.limits.SparkplugAware)
	if was && !a.limits.SparkplugAware {
		a.delPrefix(retainedKey(auth.SparkplugCertificates))
		a.needsSplit = true
	}
}
