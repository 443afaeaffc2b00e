// Package source asks somebody else who a client is: a directory, an HTTP service or another
// broker. It remembers nothing of users; package access does.
package source

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"strings"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/configuration"
	"github.com/mqcluster/mqcluster/textfile"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// Login is what a client has sent.
type Login struct {
	User     string `json:"user"`
	Password []byte `json:"password"`
	ClientID string `json:"client_id"`
}

// ErrDenied says that the source has answered, and the answer is no. Any other error says
// nothing of the user.
var ErrDenied = errors.New("no such user, or another password")

// ErrNoLookup says that a source can answer only with the user's password.
var ErrNoLookup = errors.New("it cannot look a user up without the password")

// ErrAccount is ErrDenied for a cause other than the password: the account is missing, disabled,
// expired or filtered out. None of its passwords is valid then.
var ErrAccount = fmt.Errorf("%w", ErrDenied)

// Account is what a source knows of a user.
type Account struct {
	// Name is the source's spelling of the user's name; empty means as the client sent it.
	Name string
	auth.Grant
}

// Check returns what a source gives a user whose password is right. It ends with ctx.
type Check func(ctx context.Context, l Login) (auth.Grant, error)

// Of returns the source of a name, nil if it is not set up. Its files are read when it is asked,
// so that one that is replaced, or comes late, needs no restart.
func Of(name string, c *configuration.Sources) Check {
	switch {
	case c.URLs()[name] == "":
		return nil
	case name == auth.FromLDAP:
		return directory{c.LDAP}.check
	case name == auth.FromHTTP:
		return (&service{HTTPSource: c.HTTP, requests: c.Requests}).check
	}
	return Broker(c.Broker.URL, func() (*tls.Config, error) { return trusting(c.Broker.CAFile) })
}

// ErrOpen says that a source takes any password, so that its yes is worth nothing.
var ErrOpen = errors.New("it lets in a made-up user with a made-up password, and so proves nobody")

// Probe returns nil if the source answers and refuses a user that it cannot know.
func (check Check) Probe(ctx context.Context) error {
	_, err := check(ctx, Login{User: "mqcluster-probe-" + strings.ToLower(rand.Text()[:8]), Password: []byte(rand.Text()), ClientID: "mqcluster-probe"})
	switch {
	case errors.Is(err, ErrDenied):
		return nil
	case err == nil:
		return ErrOpen
	}
	return err
}

func trusting(caFile string) (c *tls.Config, err error) {
	if c = (&tls.Config{MinVersion: tls.VersionTLS12}); caFile != "" {
		c.RootCAs, err = mtls.ReadPool(caFile)
	}
	return c, err
}

// secretIn returns the line of a file, "" without a file.
func secretIn(file string) (string, error) {
	if file == "" {
		return "", nil
	}
	text, err := textfile.Read(file, 64<<10)
	return strings.TrimRight(string(text), "\n"), err
}
