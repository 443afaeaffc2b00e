package mtls

import (
	"crypto/tls"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/test/support/require"
)

const day = 24 * time.Hour

// aheadBy is how far the clock was ahead that made a cluster's certificates.
const aheadBy = 40 * day

// A cluster was made while the clock was ahead, and the clock was set right: its nodes
// go on to know each other, others join, and its clients get in.
func TestClockWasAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		then := time.Now().Add(aheadBy)
		ca := must(NewCA(testCluster, then))
		open := func(id string) *Identity {
			dir := t.TempDir()
			require.NoError(t, issueNode(t, ca, Profile{Kind: KindNode, Name: id}, then).save(dir))
			return must(OpenIdentity(dir, testCluster))
		}
		a, b := open("n1"), open("n2")
		must(CreateIdentity(t.TempDir(), testCluster, issueNode(t, ca, Profile{Kind: KindNode, Name: "n3"}, then))) // one that joins
		server := a.MeshServer("join", "raft")
		mustShake(t, server, b.MeshClient("n1", "raft"))
		mustShake(t, server, JoinClient(must(NewToken(a.Pin())), "join"))

		l := must(OpenListener(ListenerConfig{RequireClientCert: true, Postdated: func() bool { return true }}, a))
		with := func(ca *CA, p Profile, at time.Time) *tls.Config {
			pair := newPair(t, ca, p, at)
			return &tls.Config{InsecureSkipVerify: true, GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }}
		}
		mustShake(t, l.Config(), with(ca, Profile{Kind: KindClient, Name: "u"}, then))
		for name, tt := range map[string]struct {
			client *tls.Config
			says   string
		}{
			"none":     {&tls.Config{InsecureSkipVerify: true}, "client sent no certificate"},
			"other CA": {with(newCA(t, testCluster), Profile{Kind: KindClient, Name: "u"}, time.Now()), "unknown authority"},
			"expired":  {with(ca, Profile{Kind: KindClient, Name: "u", Lifetime: time.Hour}, time.Now().Add(-day)), "certificate expired at"},
		} {
			srv, _ := shake(l.Config(), tt.client)
			if srv.err == nil {
				t.Errorf("%s: the client is in", name)
				continue
			}
			wantErr(t, errors.New(Describe(srv.err)), nil, tt.says)
		}
	})
}

// The CA's certificate is made anew with an earlier beginning: devices can use it, and
// those that have the old one can when its time has come.
func TestEarlierCA(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca := must(NewCA(testCluster, time.Now().Add(aheadBy)))
		corrected := must(ca.Earlier(time.Now()))
		if corrected.Pin() != ca.Pin() || string(corrected.cert.RawSubject) != string(ca.cert.RawSubject) || !corrected.cert.NotAfter.Equal(ca.cert.NotAfter) {
			t.Errorf("another authority: %+v", Summarize(corrected.cert))
		}
		node := newIdentity(t, corrected, "n1")
		l := must(OpenListener(ListenerConfig{}, node))
		mustShake(t, l.Config(), dial(corrected.cert, "localhost"))
		if _, cli := shake(l.Config(), dial(ca.cert, "localhost")); cli.err == nil {
			t.Error("this client does not look at the beginning, and shows nothing")
		}
		issued := issueNode(t, ca, Profile{Kind: KindNode, Name: "n1"}, time.Now().Add(aheadBy))
		time.Sleep(aheadBy)
		for _, ca := range []*CA{ca, corrected} {
			for _, signer := range []*CA{ca, corrected} {
				m := issueNode(t, signer, Profile{Kind: KindNode, Name: "n1"}, time.Now())
				require.NoError(t, node.Replace(m.Cert, m.Key, signer.CertPEM()))
				mustShake(t, l.Config(), dial(ca.cert, "localhost"))
			}
			require.NoError(t, node.Replace(issued.Cert, issued.Key, corrected.CertPEM()))
			mustShake(t, l.Config(), dial(ca.cert, "localhost"))
		}
	})
}

// A clock that takes local time for UTC is ahead by up to 14 hours: what it signs is
// good at once where the clock is right.
func TestCertificatesBeginBefore(t *testing.T) {
	now := time.Now()
	ca := must(NewCA(testCluster, now.Add(14*time.Hour)))
	node := must(CreateIdentity(t.TempDir(), testCluster, issueNode(t, ca, Profile{Kind: KindNode, Name: "n1"}, now.Add(14*time.Hour))))
	mustShake(t, must(OpenListener(ListenerConfig{}, node)).Config(), dial(ca.cert, "localhost"))
	if due := RenewAt(node.Leaf()); due.Before(now.Add(15 * day)) {
		t.Errorf("it is to be renewed on %v already", due)
	}
}
