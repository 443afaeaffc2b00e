package auth

import (
	"strings"

	"github.com/mqcluster/mqcluster/internal/fault"
)

// SparkplugCertificates is the prefix under which a Sparkplug Aware server retains a copy of each birth
// message. The topic of the birth follows it.
const SparkplugCertificates = "$sparkplug/certificates/"

// sparkplugAware is the cluster setting sparkplug.aware, which a Policy passes on to its Rights.
type sparkplugAware bool

// WithSparkplugAware returns the policy for a cluster that is, or is not, Sparkplug Aware. If it is, no client
// may publish under SparkplugCertificates, and only a client that may read a birth receives its copy.
func (p *Policy) WithSparkplugAware(on bool) *Policy {
	if p.sparkplugAware == sparkplugAware(on) {
		return p
	}
	next := *p
	next.version, next.sparkplugAware = p.version+1, sparkplugAware(on)
	return &next
}

// IsSparkplugCertificate reports whether topic is reserved for the copy of a Sparkplug birth message.
func (on sparkplugAware) IsSparkplugCertificate(topic string) bool {
	return bool(on) && strings.HasPrefix(topic, SparkplugCertificates)
}

// guardsCertificate reports whether only a client that may read the original birth receives topic. In a tenant that does
// not depend on the setting, because its certificates stay until they are cleared.
func (on sparkplugAware) guardsCertificate(topic string, inTenant bool) bool {
	return (on || sparkplugAware(inTenant)).IsSparkplugCertificate(topic)
}

// explainCertificate explains the delivery of a Sparkplug certificate. It decides as Rights.MayReceive does.
func (p *Policy) explainCertificate(w Who, certificate string) Explanation {
	for _, action := range []Action{Subscribe, Receive} {
		if e := p.explainRules(w, action, certificate[len(SparkplugCertificates):]); !e.Allowed {
			return e.because(e.introduced(fault.AccessSparkplugDenied)...)
		}
	}
	return p.explainRules(w, Receive, certificate)
}
