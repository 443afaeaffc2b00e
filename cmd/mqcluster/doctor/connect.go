package doctor

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/eclipse/paho.golang/packets"
	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/mqttclient"
	"github.com/mqcluster/mqcluster/internal/sockets"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// diagnose connects to the listener as a client, and returns findings for TCP, TLS and CONNECT in turn.
func (v *testClient) diagnose(ctx context.Context, password []byte) (all findings) {
	config, err := v.TLSConfig()
	if err != nil {
		all.fail("own files", err.Error(), "check the files specified with --cafile, --cert and --key")
		return all
	}
	ctx, cancel := context.WithTimeout(ctx, v.Timeout)
	defer cancel()
	raw, err := sockets.Dial(ctx, "tcp", v.Flags.Address())
	if err != nil {
		v.reportDialError(&all, err)
		return all
	}
	defer func() { _ = raw.Close() }()
	_ = raw.SetDeadline(time.Now().Add(v.Timeout))
	all.ok("address", "%s is reachable at %s", v.Host, raw.RemoteAddr())
	if config == nil {
		all.warn("tls", "the connection is not encrypted: passwords and messages can be read in transit", "use a listener with TLS")
		v.checkConnect(&all, raw, password, nil)
		return all
	}
	h := v.checkHandshake(ctx, &all, raw, config)
	if h != nil && all.count(findingFailure) == 0 {
		v.checkConnect(&all, h.conn, password, h)
	}
	return all
}

func (v *testClient) reportDialError(all *findings, err error) {
	d := mqttclient.Dialer{Flags: &v.Flags}
	switch {
	case errors.As(err, new(*net.DNSError)):
		all.fail("address", fmt.Sprintf("cannot resolve host %s", v.Host), "correct the host name or its DNS record")
	case errors.Is(err, syscall.ECONNREFUSED):
		all.fail("address", "nothing is listening on "+v.Flags.Address(), "check the host and port, and that a node or load balancer is running there")
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
		all.fail("address", v.Flags.Address()+" is not responding", "check whether a firewall is dropping packets or the machine is down")
	default:
		all.fail("address", d.Explain(err).Error(), "check the network path to the server")
	}
}

type tlsResult struct {
	conn    *tls.Conn
	request *tls.CertificateRequestInfo // nil if the server requested no client certificate
	cert    *x509.Certificate           // the client certificate, if any
}

// checkHandshake performs the TLS handshake and then verifies the server's certificate separately, to report
// all of its faults instead of the first. It returns nil if the handshake fails.
func (v *testClient) checkHandshake(ctx context.Context, all *findings, raw net.Conn, config *tls.Config) *tlsResult {
	h := &tlsResult{}
	if len(config.Certificates) > 0 {
		h.cert = config.Certificates[0].Leaf
	}
	lax := config.Clone()
	lax.InsecureSkipVerify = true //nolint:gosec // checkServerCert verifies it before any password is sent
	lax.GetClientCertificate = func(info *tls.CertificateRequestInfo) (*tls.Certificate, error) {
		h.request = info
		if len(config.Certificates) > 0 {
			return &config.Certificates[0], nil
		}
		return new(tls.Certificate), nil
	}
	h.conn = tls.Client(raw, lax)
	if err := h.conn.HandshakeContext(ctx); err != nil {
		v.reportTLSError(all, "tls", err, h)
		return nil
	}
	state := h.conn.ConnectionState()
	all.ok("tls", "%s, %s", tls.VersionName(state.Version), tls.CipherSuiteName(state.CipherSuite))
	v.checkServerCert(all, state.PeerCertificates, config)
	return h
}

// checkServerCert checks the validity period, the chain and the names of the server's certificate.
func (v *testClient) checkServerCert(all *findings, certs []*x509.Certificate, config *tls.Config) {
	leaf, now := certs[0], time.Now()
	clock := fmt.Sprintf("the local time is %s", cli.UTCText(now))
	switch {
	case now.After(leaf.NotAfter):
		all.fail("dates", fmt.Sprintf("the server's certificate expired on %s; %s", cli.UTCText(leaf.NotAfter), clock), "renew the certificate on the server, or correct this machine's clock if it is wrong")
	case now.Before(leaf.NotBefore):
		all.fail("dates", fmt.Sprintf("the server's certificate is not valid until %s; %s", cli.UTCText(leaf.NotBefore), clock), "correct this machine's clock if it is behind, or else the clock of the certificate issuer")
	default:
		all.ok("dates", "the server's certificate is valid until %s", cli.UTCText(leaf.NotAfter))
	}
	chain := x509.NewCertPool()
	for _, c := range certs[1:] {
		chain.AddCert(c)
	}
	// The validity period was checked above, so verify the chain at a time within it.
	options := x509.VerifyOptions{Roots: config.RootCAs, Intermediates: chain, CurrentTime: now}
	if now.Before(leaf.NotBefore) || now.After(leaf.NotAfter) {
		options.CurrentTime = leaf.NotBefore.Add(leaf.NotAfter.Sub(leaf.NotBefore) / 2)
	}
	if _, err := leaf.Verify(options); err != nil {
		all.fail("authority", fmt.Sprintf("the server's certificate was issued by %q, which is not trusted (%v)", leaf.Issuer.CommonName, err),
			"pass the issuing CA with --cafile (mqcluster cert ca prints the cluster CA), and make sure that the server sends any intermediate certificates")
	} else {
		all.ok("authority", "the certificate was issued by %q, which is trusted", leaf.Issuer.CommonName)
	}
	if err := mtls.CheckName(leaf, config.ServerName); err != nil {
		all.fail("name", err.Error(), "connect using a name in the certificate, or add this name to the nodes' server_names or to the listener's certificate")
	} else {
		all.ok("name", "%s is in the certificate", config.ServerName)
	}
}

// reportTLSError adds a failure that explains why the server or the local TLS stack ended the connection.
func (v *testClient) reportTLSError(all *findings, check string, err error, h *tlsResult) {
	found := mtls.Describe(err)
	switch {
	case errors.As(err, new(tls.RecordHeaderError)):
		all.fail(check, v.Flags.Address()+" does not use TLS: "+found, "check the port; for a listener without TLS use --plaintext")
	case h != nil && h.request != nil && h.cert == nil && isTLSAlert(err):
		all.fail("certificate", "no client certificate was provided, but the server requires one"+issuedBy(h.request), "specify one with --cert and --key (create one with mqcluster cert issue)")
	case h != nil && h.request != nil && isTLSAlert(err):
		// The alert is quoted as it is, because the advice in found is for a server whose certificate was refused.
		all.fail("certificate", fmt.Sprintf("the server refused the client certificate of %q, serial %s, valid until %s (%v)",
			h.cert.Subject.CommonName, mtls.Serial(h.cert), cli.UTCText(h.cert.NotAfter), err), certificateRemedy(err, h))
	case strings.Contains(found, "version"):
		all.fail(check, found, "upgrade the older side: the minimum is TLS 1.2, and a listener may require TLS 1.3")
	case errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
		all.fail(check, "the server closed the connection without a response",
			"check the server log and /readyz: the server may have reached its connection limit, banned this address, or be waiting for a PROXY header (proxy_from), or the load balancer may have no ready node")
	default:
		all.fail(check, found, "check the server log for the cause")
	}
}

func isTLSAlert(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "remote error"
}

// issuedBy returns " issued by A or B" for the CAs that the server accepts, or "" if it names none.
func issuedBy(info *tls.CertificateRequestInfo) string {
	var names []string
	for _, raw := range info.AcceptableCAs {
		if name := commonName(raw); name != "" {
			names = append(names, fmt.Sprintf("%q", name))
		}
	}
	if len(names) == 0 {
		return ""
	}
	return " issued by " + strings.Join(names, " or ")
}

func commonName(raw []byte) string {
	var rdn pkix.RDNSequence
	if _, err := asn1.Unmarshal(raw, &rdn); err != nil {
		return ""
	}
	var name pkix.Name
	name.FillFromRDNSequence(&rdn)
	return name.CommonName
}

func certificateRemedy(err error, h *tlsResult) string {
	named := slices.ContainsFunc(h.request.AcceptableCAs, func(raw []byte) bool { return bytes.Equal(raw, h.cert.RawIssuer) })
	if len(h.request.AcceptableCAs) > 0 && !named {
		return fmt.Sprintf("it was issued by %q, but the server only accepts certificates%s: use one of those", h.cert.Issuer.CommonName, issuedBy(h.request))
	}
	if now := time.Now(); now.After(h.cert.NotAfter) || now.Before(h.cert.NotBefore) {
		return "it is not currently valid according to this machine's clock: renew it"
	}
	if named && strings.Contains(err.Error(), "unknown certificate authority") {
		return "the server knows a CA of that name, but rejects the signature: mqcluster problems gives the reason"
	}
	if strings.Contains(err.Error(), "bad certificate") {
		return "it is probably revoked, or the server's CRL is out of date: mqcluster problems --kind tls gives the reason"
	}
	return "check the server log for the cause"
}

// checkConnect sends an MQTT CONNECT and reports the result. h is nil for a connection without TLS.
func (v *testClient) checkConnect(all *findings, conn net.Conn, password []byte, h *tlsResult) {
	id := cmp.Or(v.ID, "mqcluster-doctor-"+rand.Text()[:10])
	_, writeErr := conn.Write(encodeConnect(id, v.User, password))
	connack, err := readPacket(conn) // even after a write error, because a TLS alert may explain it
	if err != nil && !isTLSAlert(err) && writeErr != nil {
		err = writeErr
	}
	switch {
	case len(connack) > 0: // a response arrived, even if incomplete
	case err != nil && isTLSAlert(err):
		v.reportTLSError(all, "certificate", err, h)
		return
	default:
		all.fail("connect", "the server closed the connection without responding to CONNECT", "the server is not ready (check /readyz, the server log and mqcluster doctor on that node), or this is not an MQTT port")
		return
	}
	if h != nil && h.request != nil && h.cert != nil {
		all.ok("certificate", "the client certificate of %q is accepted", h.cert.Subject.CommonName)
	}
	if connack[0]>>4 != 2 || len(connack) < 4 {
		all.fail("connect", "the response to CONNECT is not an MQTT packet", "check the port")
		return
	}
	if connack[3] == 0 {
		all.ok("connect", "CONNECT as %s was accepted", cmp.Or(v.User, "an anonymous client or the certificate's identity"))
		_, _ = conn.Write([]byte{0xE0, 2, 0, 0})
		return
	}
	err = mqttclient.ReasonError("CONNECT was refused", connack[3], "")
	all.fail("connect", err.Error(), connectRemedy(connack[3], v.User))
}

func connectRemedy(code byte, user string) string {
	switch code {
	case 0x86:
		return fmt.Sprintf("check that user %s exists with mqcluster user show, and set its password with mqcluster user passwd; the server log shows whether the name or the password was wrong", user)
	case 0x87:
		return "the listener may require a user name, or a certificate whose name matches the user (identity); an existing user may lack permissions: see mqcluster acl explain"
	case 0x8A:
		return "the user is disabled or the client is banned: see mqcluster user list and mqcluster ban list"
	case 0x88:
		return "the node currently has no lease: run mqcluster doctor on it, or try another node"
	case 0x01, 0x84:
		return "the broker supports only MQTT 3.1.1, so it is not an mqcluster node"
	}
	return "check the server log for the cause"
}

// encodeConnect returns an MQTT 5 CONNECT packet for a clean session that ends with the connection.
func encodeConnect(id, user string, password []byte) []byte {
	var b bytes.Buffer
	connect := packets.Connect{
		ProtocolName: "MQTT", ProtocolVersion: 5, CleanStart: true, KeepAlive: 30, Properties: &packets.Properties{},
		ClientID: id, Username: user, UsernameFlag: user != "", Password: password, PasswordFlag: password != nil,
	}
	_, _ = connect.WriteTo(&b) // writing to a buffer cannot fail
	return b.Bytes()
}

// readPacket reads one MQTT packet, truncated to 16 KiB. It keeps only the first byte of the length field.
func readPacket(r io.Reader) ([]byte, error) {
	head := make([]byte, 2)
	if _, err := io.ReadFull(r, head); err != nil {
		return nil, err
	}
	size := int(head[1])
	if head[1]&128 != 0 {
		more := make([]byte, 1)
		if _, err := io.ReadFull(r, more); err != nil {
			return head, err
		}
		size = size&127 | int(more[0]&127)<<7
	}
	body := make([]byte, min(size, 16<<10))
	_, err := io.ReadFull(r, body)
	return append(head, body...), err
}

// testClient is the MQTT client with which doctor --connect tests a listener.
type testClient struct {
	mqttclient.Flags
	address string
}

func (v *testClient) addFlags(cmd *cobra.Command) {
	v.AddLoginFlags(cmd)
	cmd.Flags().StringVar(&v.address, "connect", "", "host:port of a listener to connect to as a client")
}

func (v *testClient) parseAddress(timeout time.Duration) error {
	host, port, err := net.SplitHostPort(v.address)
	if err != nil {
		host, port = v.address, "0" // Flags.Address chooses the default port.
	}
	if v.Port, err = strconv.Atoi(port); err != nil || host == "" {
		return cli.Usagef("invalid --connect %q: expected host:port", v.address)
	}
	v.Host, v.Timeout, v.KeepAlive = host, min(timeout, 10*time.Second), time.Minute
	return nil
}
