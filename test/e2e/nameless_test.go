//go:build linux

package e2e

import (
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
)

// emptyUserName: forms and libraries send the flag of a user name and no name where
// nobody filled it in. It is as if the flag were not set.
func emptyUserName(t *testing.T, n *harness.Node, open, closed string, byCertificate harness.Login) {
	none, empty, typed := (*string)(nil), new(string), new("typed by mistake")
	for _, tt := range []struct {
		name     string
		at       harness.Login
		password *string
		refused  bool
		user     string
	}{
		{"anonymous clients are welcome", harness.Login{Address: open}, none, false, ""},
		{"anonymous clients are welcome, an empty password", harness.Login{Address: open}, empty, false, ""},
		{"anonymous clients are welcome, a password of nobody", harness.Login{Address: open}, typed, false, ""},
		{"a user is demanded", harness.Login{Address: closed}, none, true, ""},
		{"a user is demanded, an empty password", harness.Login{Address: closed}, empty, true, ""},
		{"a user is demanded, a password of nobody", harness.Login{Address: closed}, typed, true, ""},
		{"the certificate gives the user", byCertificate, none, false, "odd"},
		{"the certificate gives the user, an empty password", byCertificate, empty, false, "odd"},
		{"the certificate gives the user, a password of nobody", byCertificate, typed, false, "odd"},
	} {
		for version, wrong := range map[byte]byte{3: 4, 4: 4, 5: 0x86} {
			o := harness.Clean("nameless")
			o.Version, o.Username, o.Password = version, empty, tt.password
			if !tt.refused {
				wrong = 0
			}
			c, ack, err := tt.at.Connect(t, o)
			if err != nil || ack.Reason != wrong {
				t.Errorf("%s, version %d: CONNACK %v %v, want 0x%02x", tt.name, version, ack, err, wrong)
				continue
			}
			if tt.refused {
				continue
			}
			if s := harness.SessionOf(t, n, "nameless"); s.User != tt.user {
				t.Errorf("%s, version %d: the session is of user %q, want %q", tt.name, version, s.User, tt.user)
			}
			c.Close()
		}
	}
}
