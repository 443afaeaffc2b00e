package est

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster/ca"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// site is a Handler with a real state and CA. It stands in for the cluster and the authority.
type site struct {
	t       *testing.T
	handler http.Handler
	store   *fsm.Store
	ca      *mtls.CA
	signing func()        // runs before a certificate is signed
	age     time.Duration // of new certificates

	mu           sync.Mutex
	index, packs uint64
	stamp        int64
	result       error
}

func newSite(t *testing.T) *site {
	t.Helper()
	s := &site{t: t, signing: func() {}}
	var err error
	if s.ca, err = mtls.NewCA("park", time.Now()); err != nil {
		t.Fatal(err)
	}
	s.store, err = fsm.Open(t.Context(), fsm.Config{Dir: "state", Node: "a", FS: vfs.NewMem()}, fsm.Deps{
		Halt: func(err error) { panic(err) }, // the store must not go on, as in a node
		Observe: func(events []fsm.Event) {
			for _, e := range events {
				if e.Kind == fsm.EventResult {
					s.result = e.Result.Err
				}
			}
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.store.Close() })
	s.apply(&logpb.Entry{Command: &logpb.Entry_NodeUp{NodeUp: &logpb.NodeUp{Node: "a", Store: "a", Nonce: "1", Level: fsm.Level}}})
	s.handler = Handler(Deps{Cluster: s, Store: s.store, Authority: s})
	return s
}

func (s *site) apply(e *logpb.Entry) {
	s.index++
	s.stamp = max(s.stamp+1, time.Now().UnixMilli())
	e.Stamp = s.stamp
	data, err := proto.Marshal(e)
	if err != nil {
		s.t.Error(err)
	}
	s.store.Apply(&raft.Log{Index: s.index, Type: raft.LogCommand, Data: data})
}

func (s *site) Propose(_ context.Context, item *logpb.Item) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.packs++
	s.result = errors.New("no result")
	s.apply(&logpb.Entry{Command: &logpb.Entry_Pack{Pack: &logpb.Pack{
		Node: "a", Incarnation: s.store.Members()[0].Incarnation, Number: s.packs, Items: []*logpb.Item{item},
	}}})
	if s.result != nil {
		return fault.As(fault.Conflict, s.result)
	}
	return nil
}

func (s *site) AuditInfo(_, _, _, _ string) *logpb.By         { return nil }
func (s *site) Audit(context.Context, *logpb.By, error) error { return nil }

func (s *site) CA(context.Context) (api.CACerts, error) {
	return api.CACerts{PEM: s.ca.CertPEM(), DevicePEM: s.ca.CertPEM()}, nil
}

func (s *site) IssueCert(ctx context.Context, r api.CertRequest) (api.IssuedCert, error) {
	return s.RenewCert(ctx, r, "")
}

func (s *site) RenewCert(ctx context.Context, r api.CertRequest, serial string) (out api.IssuedCert, err error) {
	s.signing()
	if out.CertPEM, err = s.ca.Sign(r.CSR, mtls.Profile{Kind: mtls.KindClient, Name: r.Name, Lifetime: r.Lifetime}, time.Now().Add(-s.age)); err != nil {
		return out, err
	}
	certs, err := mtls.ParseCertificates("issued", out.CertPEM)
	if err != nil {
		return out, err
	}
	c := certs[0]
	out.Cert = api.Cert{Serial: mtls.Serial(c), Subject: r.Name, Kind: ca.KindClient, NotBefore: c.NotBefore, NotAfter: c.NotAfter}
	put := &logpb.CertPut{Serial: out.Serial, Subject: r.Name, Kind: out.Kind, NotBefore: c.NotBefore.Unix(), NotAfter: c.NotAfter.Unix()}
	put.Renews = serial
	put.KeyHash, err = ca.KeyHash(c.PublicKey)
	return out, errors.Join(err, s.Propose(ctx, &logpb.Item{Kind: &logpb.Item_CertPut{CertPut: put}}))
}

func (s *site) change(item *logpb.Item) {
	s.t.Helper()
	if err := s.Propose(s.t.Context(), item); err != nil {
		s.t.Fatal(err)
	}
}

func (s *site) code(uses int) string {
	s.t.Helper()
	secret, put, err := NewCode(api.CodeRequest{Group: "s", Uses: uses, TTL: time.Hour, Lifetime: time.Hour}, time.Now().UnixMilli())
	if err != nil {
		s.t.Fatal(err)
	}
	s.change(&logpb.Item{Kind: &logpb.Item_TokenPut{TokenPut: put}})
	return secret
}

func (s *site) remove() {
	s.change(&logpb.Item{Kind: &logpb.Item_UserRemove{UserRemove: &logpb.UserRemove{Name: "s-1", RevokeCerts: true}}})
}

// post returns a request for name, with a key that is derived from the word key.
func (s *site) post(operation, name, key string) *http.Request {
	seed := sha256.Sum256([]byte(key))
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{
		Subject: pkix.Name{CommonName: name, OrganizationalUnit: []string{"admins"}}, DNSNames: []string{"broker.example.org"},
	}, ed25519.NewKeyFromSeed(seed[:]))
	if err != nil {
		s.t.Error(err)
	}
	r := httptest.NewRequest("POST", "/.well-known/est/"+operation, bytes.NewReader(der))
	r.Header.Set("Content-Type", "application/pkcs10")
	return r
}

func (s *site) serve(r *http.Request) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	s.handler.ServeHTTP(w, r)
	return w
}

// ask returns the first certificate of the answer, or nil after the expected refusal.
func (s *site) ask(r *http.Request, refusal string) *x509.Certificate {
	s.t.Helper()
	w := s.serve(r)
	if (w.Code == http.StatusOK) != (refusal == "") || w.Code >= 500 || !strings.Contains(w.Body.String(), refusal) {
		s.t.Fatalf("%d %.200s, want %q", w.Code, w.Body, refusal)
	}
	if refusal != "" {
		return nil
	}
	var answer struct {
		Type asn1.ObjectIdentifier
		Data struct {
			Version          int
			Digests, Content asn1.RawValue
			Certs            asn1.RawValue `asn1:"tag:0"`
		} `asn1:"explicit,tag:0"`
	}
	der, err := base64.StdEncoding.DecodeString(w.Body.String())
	if err == nil {
		_, err = asn1.Unmarshal(der, &answer)
	}
	certs, parseErr := x509.ParseCertificates(answer.Data.Certs.Bytes)
	if err != nil || len(certs) == 0 {
		s.t.Fatalf("the answer cannot be read: %v, %v", err, parseErr)
	}
	return certs[0]
}

func (s *site) enrol(code, key, refusal string) *x509.Certificate {
	s.t.Helper()
	r := s.post("simpleenroll", "s-1", key)
	r.SetBasicAuth("", code)
	return s.ask(r, refusal)
}

func (s *site) renew(old *x509.Certificate, key, refusal string) *x509.Certificate {
	s.t.Helper()
	r := s.post("simplereenroll", "s-1", key)
	r.TLS = &tls.ConnectionState{PeerCertificates: []*x509.Certificate{old}}
	return s.ask(r, refusal)
}

func TestAnswerFitsTheClient(t *testing.T) {
	s := newSite(t)
	for header, lines := range map[string]bool{"Host": false, "User-Agent": true, "Accept": true} {
		r := httptest.NewRequest("GET", "/.well-known/est/cacerts", nil)
		r.Header.Set(header, "any")
		w := s.serve(r)
		if strings.Contains(w.Body.String(), "\n") != lines || w.Header().Get("Content-Length") != fmt.Sprint(w.Body.Len()) {
			t.Errorf("with %s: %v\n%s", header, w.Header(), w.Body)
		}
		if !s.ask(r, "").Equal(s.ca.Certificate()) {
			t.Errorf("with %s: another certificate than the CA's", header)
		}
	}
}

func TestEnrolAndRenew(t *testing.T) {
	s := newSite(t)
	code := s.code(2)
	s.ask(s.post("simpleenroll", "s-1", "k1"), "send the enrolment code")
	s.ask(s.post("simplereenroll", "s-1", "k1"), "connect with the certificate")
	s.enrol("wrong", "k1", "not known")
	first := s.enrol(code, "k1", "")
	if first.Subject.CommonName != "s-1" || len(first.Subject.OrganizationalUnit)+len(first.DNSNames) > 0 {
		t.Errorf("a device has chosen its own names: %v %v", first.Subject, first.DNSNames)
	}
	s.enrol(code, "k1", "")
	s.enrol(code, "k2", "already")
	second := s.renew(first, "k2", "")
	s.change(&logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: "s-1", Disabled: new(true)}}})
	s.renew(second, "k2", "disabled")
}

func TestStolenDeviceStaysOut(t *testing.T) {
	s := newSite(t)
	code := s.code(5)
	stolen := s.enrol(code, "stolen", "")
	s.remove()
	spare := s.enrol(code, "spare", "")
	s.renew(stolen, "fresh", "was revoked")
	s.enrol(code, "stolen", "revoked since")
	s.renew(spare, "stolen", "generate a new key")
	s.renew(spare, "spare", "")
}

func TestExpiredDeviceEnrolsAgain(t *testing.T) {
	s := newSite(t)
	s.age = 2 * time.Hour
	expired := s.enrol(s.code(1), "k1", "")
	s.age = 0
	s.renew(expired, "k1", "enrol with a new code")
	s.renew(s.enrol(s.code(1), "k1", ""), "k1", "")
}

func TestExpiredUserDoesNotRenew(t *testing.T) {
	s := newSite(t)
	cert := s.enrol(s.code(1), "k1", "")
	s.change(&logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: "s-1", ExpiresAt: new(int64(1))}}})
	s.renew(cert, "k1", "has expired")
}

func TestRemovalDuringSigningLeavesNoCertificate(t *testing.T) {
	for _, renewing := range []bool{false, true} {
		s := newSite(t)
		code := s.code(1)
		if renewing {
			cert := s.enrol(code, "k1", "")
			s.signing = s.remove
			s.renew(cert, "k2", "was revoked")
		} else {
			s.signing = s.remove
			s.enrol(code, "k1", "was removed")
		}
		if all := s.store.CertsOf("s-1"); len(all) != 1 || !all[0].Revoked {
			t.Errorf("renewing %v: %v", renewing, all)
		}
	}
}

func TestConcurrentEnrolments(t *testing.T) {
	s := newSite(t)
	code := s.code(3)
	var all sync.WaitGroup
	var enrolled atomic.Int32
	for i := range 16 {
		all.Go(func() {
			r := s.post("simpleenroll", fmt.Sprint("s-", i/2), fmt.Sprint(i)) // two keys compete for each name
			r.SetBasicAuth("", code)
			if s.serve(r).Code == http.StatusOK {
				enrolled.Add(1)
			}
		})
	}
	all.Wait()
	if n, users, certs := enrolled.Load(), len(s.store.Users()), len(s.store.Certs()); n != 3 || users != 3 || certs != 3 {
		t.Errorf("a code of 3 uses gave %d answers, %d users and %d certificates", n, users, certs)
	}
}
