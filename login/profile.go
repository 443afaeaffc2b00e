package login

import (
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// CompleteProfile adds to p how a client has logged in, keeps it for EachProfile, and returns it encoded. c has the user name
// and password as they are in the CONNECT. It may block on the disk.
func (a *Authenticator) CompleteProfile(c broker.Credentials, p *logpb.Profile) []byte {
	var conn *connRecord
	var login authResult
	var client string
	var notAsked bool
	a.conns.read(c, func(r *connRecord) {
		conn, login, client = r, r.authResult, r.client
		notAsked = r.listener.Secure() && !r.listener.AsksForCertificate()
		p.Tenant, _ = r.owner.Tenant()
	})
	if conn == nil {
		return nil
	}
	u, _ := a.store.Policy().User(login.user)
	p.Anonymous, p.HasUsername = login.user == "", c.Username != ""
	p.OtherUsername = p.HasUsername && c.Username != login.user
	hasPassword := len(c.Password) > 0 && c.Username == login.user && u.Hash != ""
	p.CertificateOnly = login.byCertificate && !hasPassword
	if login.token != nil {
		p.Jwt = a.cfg().Auth.JWT.ClaimsHash()
	} else if login.answer != nil {
		p.Backend, p.PerConnection = auth.FromHTTP, true
		p.Uncacheable = len(c.Password) == 0 || auth.ValidUser(login.user) != nil
	} else if u.Borrowed() {
		p.Backend = u.Source
	}
	if len(c.Certificates) > 0 {
		cn, _ := mtls.ClientName(c.Certificates[0], mtls.FromFirstCN) // After an error, the name is no user's.
		san, _ := mtls.ClientName(c.Certificates[0], mtls.FromSAN)
		p.UserInCn, p.UserInSan = cn != "" && cn == login.user, san != "" && san == login.user
	} else if notAsked {
		a.keepCertificate(client, login.user, p)
	}
	encoded, _ := proto.Marshal(p) // After an error, the profile is unknown.
	a.conns.mu.Lock()
	defer a.conns.mu.Unlock()
	a.conns.loginsMu.Lock()
	defer a.conns.loginsMu.Unlock()
	conn.profile = encoded
	return encoded
}

// keepCertificate copies what is known of a client's certificate from its previous profile. A listener may have stopped
// asking for certificates by mistake, and correcting that locks nobody out.
func (a *Authenticator) keepCertificate(client, user string, p *logpb.Profile) {
	var last logpb.Profile
	if d, found, _ := a.store.Device(client); found && d.User == user && proto.Unmarshal(d.Profile, &last) == nil {
		p.ClientCas, p.UserInCn, p.UserInSan = last.ClientCas, last.UserInCn, last.UserInSan
	}
}

// EachProfile calls f for each client that is logged in to this node.
func (a *Authenticator) EachProfile(f func(fsm.Device)) {
	for _, c := range a.conns.copyAdmitted() {
		if c.profile != nil {
			f(fsm.Device{Client: c.client, Device: &logpb.Device{User: c.user, Address: c.remote.String(), Node: a.cfg().Node.ID, Profile: c.profile}})
		}
	}
}
