package alarm

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/moment"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// caWarningPeriod is long enough to give every device a new CA before this one expires. doctor warns earlier.
const caWarningPeriod = 180 * 24 * time.Hour

// checkCAExpiry raises an alarm if the cluster's CA expires soon. Like a CRL, it does not renew itself, and
// locks out all its clients at once when it expires.
func checkCAExpiry(add addFunc, now, until time.Time) {
	if left := until.Sub(now); !until.IsZero() && left < caWarningPeriod {
		level := api.AlarmWarning
		if left < ListenerCertWarningPeriod {
			level = api.AlarmCritical
		}
		add(level, "ca_certificate", "", "The cluster's CA expires in %s, and every certificate with it: replace it with mqcluster ca rotate and mqcluster ca retire.", daysOrHours(left))
	}
}

func addCRLAlarm(add addFunc, now time.Time, node string, l Listener) {
	if l.Until.After(now) {
		add(api.AlarmWarning, "listener_crl", node, "A CRL of listener %s of %s expires at %s: update its crl_file, or clients of that CA will be refused.", l.Name, node, l.Until.UTC().Format(time.RFC3339))
	} else {
		add(api.AlarmCritical, "listener_crl", node, "A CRL of listener %s of %s has expired, and clients of that CA are refused: update its crl_file.", l.Name, node)
	}
}

// InvalidCert is a node's certificate from the cluster's CA that is outside its validity period at the time Clock.
type InvalidCert struct {
	ForClients bool      `json:"for_clients,omitempty"`
	From       time.Time `json:"from"`
	Until      time.Time `json:"until"`
	Clock      time.Time `json:"clock"`
	// Refused means that the node could not be asked, because the certificate that it presented has expired.
	Refused bool `json:"-"`
}

const nodeCertificate = "node_certificate"

// checkNodeCerts raises an alarm for each node that has not renewed a certificate of its own in time.
func checkNodeCerts(add addFunc, o *api.Overview, nodes []NodeStatus) {
	date := func(t time.Time) string { return t.UTC().Format(time.DateOnly) }
	for i, r := range o.Nodes {
		var c InvalidCert
		if i < len(nodes) {
			c = nodes[i].InvalidCert
		}
		switch left := r.CertUntil.Sub(o.At); {
		case c.Refused || c.Until.IsZero() && !r.CertUntil.IsZero() && left <= 0:
			add(api.AlarmCritical, nodeCertificate, r.Node, "The certificate of %s has expired by the clock of %s, which shows %s: correct that clock if it is wrong. Otherwise a voter renews its own certificate, and another node must join again.", r.Node, o.Node, date(o.At))
		case c.ForClients:
			add(api.AlarmCritical, nodeCertificate, r.Node, "The certificate that %s presents to clients is valid from %s to %s, but its clock shows %s: correct the clock if it is wrong. Otherwise its server log says why the renewal fails.", r.Node, date(c.From), date(c.Until), date(c.Clock))
		case !c.Until.IsZero():
			add(api.AlarmCritical, nodeCertificate, r.Node, "The certificate of %s has expired by the clock of %s, which shows %s: correct that clock if it is wrong. Otherwise a voter renews its own certificate, and another node must join again.", r.Node, r.Node, date(c.Clock))
		case !r.CertUntil.IsZero() && left < nodeCertWarningPeriod:
			add(api.AlarmCritical, nodeCertificate, r.Node, "The certificate of %s expires in %s and has not been renewed: check the node's clock and that it can reach the leader.", r.Node, daysOrHours(left))
		}
	}
}

func checkListenerCerts(addAbout func(string) addFunc, now time.Time, node string, n *NodeStatus) {
	for _, l := range n.CRLs {
		addCRLAlarm(addAbout(l.Name), now, node, l)
	}
	for _, l := range n.Rejected {
		add := addAbout(l.Name)
		add(api.AlarmWarning, "certificate_rejected", node, "Listener %s of %s cannot use its changed certificate files, and would stay closed after a restart: %s. It uses the previous ones until you correct them.", l.Name, node, verbatim(l.Problem))
	}
	for _, l := range n.Listeners {
		add := addAbout(l.Name)
		if left := l.Until.Sub(now); left > 0 {
			add(api.AlarmWarning, "listener_certificate", node, "The certificate of listener %s of %s expires in %s: replace the certificate file, which is reloaded automatically.", l.Name, node, daysOrHours(left))
		} else {
			add(api.AlarmCritical, "listener_certificate", node, "The certificate of listener %s of %s has expired, and clients that verify it cannot connect: replace the certificate file, which is reloaded automatically.", l.Name, node)
		}
	}
}

const clientCertificates = "client_certificates"

// maxCertWarningPeriod is the longest time before its expiry at which a client certificate raises an alarm.
const maxCertWarningPeriod = 14 * 24 * time.Hour

// IsCertDue reports whether a client certificate, whose times are in Unix seconds, expires soon or just has. One that
// expired long ago belongs to a device that is no longer in use.
func IsCertDue(notBefore, notAfter int64, now time.Time) bool {
	end := time.Unix(notAfter, 0)
	return end.Sub(now).Abs() < mtls.WarningPeriod(time.Unix(notBefore, 0), end, maxCertWarningPeriod)
}

// HasDueCert reports whether d has last connected with a certificate that is due, and will need another.
func (w *DeviceWatch) HasDueCert(d fsm.Device) bool {
	c := d.GetCert()
	return c != nil && IsCertDue(c.NotBefore, c.NotAfter, w.now) && !w.store.Revoked(c.Serial) &&
		!w.isRetired(d.Client, d.User, time.Unix(c.NotAfter, 0)) && !w.store.IsSuperseded(d)
}

// countCerts counts the devices that use a certificate that is due. For a user of which no device is known to use a
// certificate, the last one that the cluster has issued counts instead.
func (c *fleetCounter) countCerts(ctx context.Context) error {
	inUse := map[string]bool{} // by user
	err := c.store.EachDevice(func(d fsm.Device) bool {
		if d.Cert != nil && !c.store.Revoked(d.Cert.Serial) {
			inUse[d.User] = true
		}
		if c.HasDueCert(d) {
			c.Certs.add(LastHeard{d.Client, -d.Cert.NotAfter * 1000, d.User})
		}
		return ctx.Err() == nil
	})
	last := map[string]*logpb.Cert{}
	for cert := range c.store.EachCert {
		if cert.Kind == "client" && !cert.Revoked && !inUse[cert.Subject] && cert.NotAfter > last[cert.Subject].GetNotAfter() {
			last[cert.Subject] = cert
		}
	}
	for _, user := range slices.Sorted(maps.Keys(last)) {
		if cert := last[user]; IsCertDue(cert.NotBefore, cert.NotAfter, c.now) && !c.isRetired("", user, time.Unix(cert.NotAfter, 0)) {
			c.Certs.add(LastHeard{user, -cert.NotAfter * 1000, user})
		}
	}
	return err
}

// clientCertAlarms returns one alarm for all client certificates that are due, if there are any.
func clientCertAlarms(f Inputs, now time.Time) []api.Alarm {
	due := f.Fleet.Certs
	if due.Count == 0 {
		return nil
	}
	names, end := due.examples(f.Policy), moment.FromMillis(-due.Last[0].At)
	symptom := say("%s will expire within 14 days, the first in %s: %s.", plural(due.Count, "client certificate", "client certificates"), roughDuration(end.Sub(now)), names)
	if !end.After(now) && due.Count == 1 {
		symptom = say("A client certificate has expired: %s.", names)
	} else if !end.After(now) {
		symptom = say("%s have expired or will expire within 14 days: %s.", plural(due.Count, "client certificate", "client certificates"), names)
	}
	a := withRemedy(newAlarm(api.AlarmWarning, clientCertificates, "", "", symptom), say("Install new certificates (mqcluster device list --state certificate-due)."))
	a.Count, a.Devices = due.Count, due.names()
	return []api.Alarm{a}
}

// checkCAKey raises an alarm if no node that responds has the key of the cluster's CA.
func checkCAKey(add addFunc, o *api.Overview, nodes []NodeStatus) {
	for i, n := range nodes {
		if o.Nodes[i].Up && !n.LacksCAKey {
			return
		}
	}
	if len(nodes) > 0 && o.Quorum {
		add(api.AlarmWarning, "ca_key_missing", "", "No reachable node has the CA key, so certificates cannot be issued or renewed: bring a voter back, or restore the key from a backup that includes it.")
	}
}
