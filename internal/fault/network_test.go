package fault

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

func checkCause(t *testing.T, name string, err error, want string) {
	t.Helper()
	if err == nil {
		t.Errorf("%s: there is no error", name)
		return
	}
	english, chinese := NetworkCause(err.Error(), CodedOf(err))
	if !strings.Contains(english, want) || (english == "") != (want == "") || (chinese == "") != (want == "") {
		t.Errorf("%s: %v has the cause %q and %q, want %q", name, err, english, chinese, want)
	}
}

// serveTLS starts an HTTPS server, and returns its address and a configuration that trusts it.
func serveTLS(t *testing.T, config *tls.Config) (string, *tls.Config) {
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.TLS, server.Config.ErrorLog = config, log.New(io.Discard, "", 0)
	server.StartTLS()
	t.Cleanup(server.Close)
	return server.Listener.Addr().String(), server.Client().Transport.(*http.Transport).TLSClientConfig
}

// readTLS returns the error of a handshake, or of the first read, which is where TLS 1.3 reports a refused client.
func readTLS(address string, config *tls.Config) error {
	conn, err := tls.Dial("tcp", address, config)
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = conn.Read(make([]byte, 1))
	return err
}

// TestNetworkCauseOfRealErrors fails if a release of Go changes the texts that the causes are found by.
func TestNetworkCauseOfRealErrors(t *testing.T) {
	secure, trusting := serveTLS(t, nil)
	checkCause(t, "unknown CA", readTLS(secure, new(tls.Config)), "CA that is not trusted")
	checkCause(t, "other name", readTLS(secure, &tls.Config{RootCAs: trusting.RootCAs, ServerName: "other.invalid"}), "another name")
	future := func() time.Time { return time.Now().AddDate(200, 0, 0) }
	checkCause(t, "expired", readTLS(secure, &tls.Config{RootCAs: trusting.RootCAs, Time: future}), "has expired")
	mutual, _ := serveTLS(t, &tls.Config{ClientAuth: tls.RequireAnyClientCert})
	checkCause(t, "no client certificate", readTLS(mutual, trusting), "requires a client certificate")

	plain := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer plain.Close()
	address := plain.Listener.Addr().String()
	checkCause(t, "no TLS", readTLS(address, trusting), "does not use TLS")
	_, err := plain.Client().Get("https://" + address)
	checkCause(t, "no HTTPS", err, "does not use TLS")
	_, err = plain.Client().Get(plain.URL)
	checkCause(t, "closed", err, "closed the connection")

	silent, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	_ = silent.SetReadDeadline(time.Now())
	_, err = silent.Read(make([]byte, 1))
	checkCause(t, "silent", err, "did not respond in time")

	// Nothing can listen on the port of an open outgoing connection.
	_, err = net.Dial("tcp", silent.LocalAddr().String())
	checkCause(t, "refused", err, "refuses the connection")
}

func TestNetworkCauseOfAnswers(t *testing.T) {
	for err, want := range map[error]string{
		io.EOF: "closed the connection",
		fmt.Errorf("%w: check the URL and the credentials", ServerStatus.New(401, " Unauthorized")):   "refuses the login",
		TargetRejectsAll.New(ServerStatus.New(403, " Forbidden")):                                     "refuses the login",
		errors.New(`FATAL: password authentication failed for user "u" (SQLSTATE 28P01)`):             "refuses the login",
		errors.New(`FATAL: database "plant" does not exist (SQLSTATE 3D000)`):                         "database does not exist",
		fmt.Errorf("%w: upstream connect: connection refused", ServerStatus.New(502, " Bad Gateway")): "",
		TargetRejectsAll.New(errors.New("payload: unexpected EOF")):                                   "",
		errors.New("table readings does not exist and cannot be created"):                             "",
		errors.New(""): "",
	} {
		checkCause(t, err.Error(), err, want)
	}
}
