// Package backend contains the clients of the authentication backends: an LDAP directory, an HTTP service or
// another MQTT broker. Package login caches their responses. This package keeps only the state that is needed
// to detect outages and to prevent a directory from locking accounts.
package backend

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/dial"
	"github.com/mqcluster/mqcluster/internal/textfile"
	"github.com/mqcluster/mqcluster/mqtt/client"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// Login holds the credentials that a client has sent.
type Login struct {
	User     string `json:"user"`
	Password []byte `json:"password"`
	ClientID string `json:"client_id"`
	// Address is the client's IP address.
	Address string `json:"address,omitempty"`
}

// ExampleAddress is sent for a login that no client has made. It is reserved for documentation [RFC 5737], whereas a
// service may trust the loopback address.
const ExampleAddress = "192.0.2.1"

// PasswordAtAddress returns what is hashed in place of the password if the backend may decide by the address.
func (l Login) PasswordAtAddress() []byte {
	return slices.Concat(l.Password, []byte{0}, []byte(l.Address))
}

// ErrDenied means that the backend responded and refused the login. Other errors say nothing about the user.
var ErrDenied = errors.New("unknown user or wrong password")

// ErrNoLookup means that the backend cannot be queried about a user without the user's password.
var ErrNoLookup = errors.New("the backend cannot look up a user without the password")

// ErrAccountDenied wraps ErrDenied for a cause other than the password: the account is missing, disabled,
// expired or filtered out. None of its passwords is valid in that case.
var ErrAccountDenied = fmt.Errorf("%w", ErrDenied)

// ErrDeniedFinally wraps ErrDenied if the backend may know the user, so that the old broker must not overrule it.
var ErrDeniedFinally = fmt.Errorf("%w", ErrDenied)

// errUnusable refuses a login because its answer cannot be applied. The client might otherwise do more than the backend allows.
var errUnusable = errors.Join(ErrDeniedFinally, auth.ErrAnswer)

func unusableError(format string, args ...any) error {
	return errorOfKind(errUnusable, "%v: %s", auth.ErrAnswer, fmt.Sprintf(format, args...))
}

// ErrUndecided means that a service for EMQX has responded with status 500. It may have failed, or respond so to every
// unknown user, which EMQX takes for a refusal. So this error of a probe does not keep logins from the service.
var ErrUndecided = statusError(http.StatusInternalServerError)

// errIgnored is the ErrDenied by which an HTTP service leaves the login to others.
var errIgnored = fmt.Errorf("%w", ErrDenied)

// errNoSuchUser is the ErrAccountDenied that means that a directory did not find the account.
var errNoSuchUser = fmt.Errorf("%w", ErrAccountDenied)

// kindError matches the sentinel error kind in errors.Is, but has its own message for the operator.
type kindError struct {
	kind error
	text string
}

func errorOfKind(kind error, format string, args ...any) error {
	return &kindError{kind, fmt.Sprintf(format, args...)}
}

func (r *kindError) Error() string { return r.text }
func (r *kindError) Unwrap() error { return r.kind }

// Account is a backend's response for a user that it accepts.
type Account struct {
	// Name is the backend's spelling of the user name. If it is empty, the client's spelling applies.
	Name string
	auth.Grant
	// Expires is when the backend's acceptance of this login expires. The zero time means never.
	Expires time.Time
	// PasswordSet is an opaque value that changes with the password, or "" if the backend exposes none.
	PasswordSet string
	// Tenant is the value of auth.sources.http.tenant_field in the response.
	Tenant string
}

// CheckFunc checks a password at a backend, and returns the user's roles and rules. It returns when ctx ends.
type CheckFunc func(ctx context.Context, l Login) (auth.Grant, error)

// NewBackend returns a client for the named backend, or nil if c has no URL for it. An LDAP client records
// its binds in m. CA and secret files are read on use, so replacing or adding one needs no restart.
func (m *BindTracker) NewBackend(name string, c *config.Sources) *Backend {
	switch {
	case c.URLs()[name] == "":
		return nil
	case name == auth.FromLDAP:
		return newLDAPBackend(c.LDAP, m).toBackend(c.Requests, c.Timeout)
	case name == auth.FromHTTP:
		g := newBackend(name, (&httpBackend{HTTPSource: c.HTTP, maxRequests: c.Requests}).check, c.Requests, c.Timeout)
		g.PerConnection = c.HTTP.PerConnection
		return g
	}
	return New(name, checkAtBrokerURL(c.Broker.URL, c.Broker.CAFile), c.Requests, c.Timeout)
}

// ErrAcceptsAll means that a backend accepted made-up credentials, so its acceptance proves nothing.
var ErrAcceptsAll = errors.New("the backend accepts a made-up user with a made-up password, so it cannot authenticate anyone")

// Probe tries a random user name and password. It returns nil if the backend refuses them, as it should.
func (check CheckFunc) Probe(ctx context.Context) error {
	user := "mqcluster-probe-" + strings.ToLower(rand.Text()[:8])
	_, err := check(ctx, Login{User: user, Password: []byte(rand.Text()), ClientID: "mqcluster-probe", Address: ExampleAddress})
	switch {
	case errors.Is(err, auth.ErrAnswer): // Such an answer for everybody, as from a maintenance page, is no refusal.
		return errors.New(err.Error())
	case errors.Is(err, ErrUndecided):
		return fmt.Errorf("%w for a made-up user; if it does so for every unknown user, it counts as working once it has accepted "+
			"a login, or mqcluster source test USER", err)
	case errors.Is(err, ErrDenied):
		return nil
	case err == nil:
		return ErrAcceptsAll
	}
	return err
}

func newTLSConfig(caFile string) (c *tls.Config, err error) {
	if c = (&tls.Config{MinVersion: tls.VersionTLS12}); caFile != "" {
		c.RootCAs, err = mtls.ReadPool(caFile)
	}
	return c, err
}

// certificateAdvice returns the remedy for a server certificate error that no ca_file can fix, or "". It
// matches on the text because the LDAP library's StartTLS does not wrap the error.
func certificateAdvice(err error) string {
	says := func(part string) bool { return strings.Contains(err.Error(), part) }
	switch {
	case says("legacy Common Name"), says("not valid for any names"), says("any IP SANs"), says("certificate is valid for"):
		return "the server's certificate has no subjectAltName (SAN) for the host in the URL: give the server a certificate that has one, or use a name that it lists"
	case says("negative serial number"):
		return "the server's certificate is malformed: give the server a new one, with a subjectAltName (SAN) for the host in the URL"
	}
	return ""
}

// readSecretFile returns a file's content without trailing newlines, or "" if file is "".
func readSecretFile(file string) (string, error) {
	if file == "" {
		return "", nil
	}
	text, err := textfile.Read(file, 64<<10)
	return strings.TrimRight(string(text), "\n"), err
}

func checkAtBrokerURL(url, caFile string) CheckFunc {
	return CheckAtBroker(func(ctx context.Context) (net.Conn, error) {
		trust, err := newTLSConfig(caFile)
		if err != nil {
			return nil, err
		}
		return dial.DialBroker(ctx, url, trust)
	})
}

// CheckAtBroker returns a CheckFunc that verifies a password by logging in to the MQTT broker behind dial.
func CheckAtBroker(dial client.Dialer) CheckFunc {
	return func(ctx context.Context, l Login) (auth.Grant, error) {
		return auth.Grant{}, tryBrokerLogin(ctx, dial, l)
	}
}

// tryBrokerLogin logs in to a broker and leaves its sessions unchanged: a session that the login resumed
// keeps its queue, and one that the login created is ended.
func tryBrokerLogin(ctx context.Context, dial client.Dialer, l Login) error {
	h := client.RandomIDOptions()
	h.User, h.Password = l.User, l.Password
	v, err := client.Login(ctx, dial, h)
	switch {
	case client.IsDenied(err):
		return ErrDenied
	case err != nil:
		return err
	case v.SessionPresent:
		_ = v.DisconnectAndWait(true) // the broker has already accepted the login
	default:
		_ = v.EndSession(ctx) // likewise
	}
	return nil
}
