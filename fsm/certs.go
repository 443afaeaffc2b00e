package fsm

import (
	"maps"
	"slices"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

func (a *applier) certPut(c *logpb.CertPut) error {
	if c.Kind == "node" && !c.Revoked {
		a.dropExpiredCerts(c.NotBefore)
	}
	rec := &logpb.Cert{
		Serial: c.Serial, Subject: c.Subject, Kind: c.Kind,
		NotBefore: c.NotBefore, NotAfter: c.NotAfter, Revoked: c.Revoked,
	}
	a.certs[c.Serial] = rec
	a.table.certs.Store(c.Serial, rec)
	a.setProto(appendString(keyCert, c.Serial), rec)
	if c.Revoked {
		a.emit(Event{Kind: EventPolicy})
	}
	return nil
}

// revokeCertsOf revokes all client certificates of a name.
func (a *applier) revokeCertsOf(subject string) {
	for _, serial := range slices.Sorted(maps.Keys(a.certs)) {
		if c := a.certs[serial]; c.Kind == "client" && c.Subject == subject && !c.Revoked {
			_ = a.certPut(&logpb.CertPut{Serial: c.Serial, Subject: c.Subject, Kind: c.Kind, NotBefore: c.NotBefore, NotAfter: c.NotAfter, Revoked: true})
		}
	}
}
