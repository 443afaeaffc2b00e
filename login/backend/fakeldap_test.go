package backend

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-ldap/ldap/v3"

	"github.com/mqcluster/mqcluster/config"
)

const (
	suffix    = "dc=example,dc=org"
	people    = "ou=people," + suffix
	groups    = "ou=groups," + suffix
	serviceDN = "uid=svc," + people
	annaDN    = "uid=Anna," + people
)

type attributes = map[string][]string

// fakeLDAP is a directory in memory. It counts failed binds as Active Directory does: the count
// restarts after a success, or after 30 minutes without a failure.
type fakeLDAP struct {
	t      *testing.T
	config config.LDAPSource

	mu          sync.Mutex
	entries     map[string]attributes // by DN
	shows       string                // the count in "badPwdCount", in "pwdFailureTime" (which never restarts), or not at all
	failed      map[string]int        // in all
	count, peak map[string]int
	last        map[string]time.Time
	hanging     map[string]bool // servers
	dialled     []string
}

func newFakeLDAP(t *testing.T) *fakeLDAP {
	f := &fakeLDAP{
		t: t, entries: map[string]attributes{}, failed: map[string]int{}, count: map[string]int{}, peak: map[string]int{},
		last: map[string]time.Time{}, hanging: map[string]bool{},
		config: config.LDAPSource{
			URL: "first", BindDN: serviceDN, PasswordFile: filepath.Join(t.TempDir(), "password"),
			BaseDN: people, UserAttribute: "uid", GroupBaseDN: groups, MaxFailures: 3, LockoutWindow: 30 * time.Minute,
		},
	}
	f.set(serviceDN, "userPassword", "pw-svc")
	f.set(annaDN, "userPassword", "pw-anna")
	f.writePassword("pw-svc")
	return f
}

func (f *fakeLDAP) writePassword(password string) {
	must(f.t, os.WriteFile(f.config.PasswordFile, []byte(password+"\n"), 0o600))
}

// set creates or changes an entry, by pairs of an attribute and its value.
func (f *fakeLDAP) set(dn string, pairs ...string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.entries[dn] == nil {
		rdn, _, _ := strings.Cut(dn, ",")
		attribute, value, _ := strings.Cut(rdn, "=")
		f.entries[dn] = attributes{attribute: {value}, "objectClass": {"top"}}
	}
	for pair := range slices.Chunk(pairs, 2) {
		f.entries[dn][pair[0]] = []string{pair[1]}
	}
	f.touch(dn)
}

func (f *fakeLDAP) touch(dn string) {
	f.entries[dn]["entryCSN"] = []string{strings.Join(f.entries[dn]["entryCSN"], "") + "+"}
}

// node returns the source as one more node has it, or one that has restarted.
func (f *fakeLDAP) node() *Backend { return f.open(new(BindTracker)) }

func (f *fakeLDAP) open(m *BindTracker) *Backend {
	d := newLDAPBackend(f.config, m)
	d.dial = func(ctx context.Context, address string, patience time.Duration) (ldapConn, error) {
		f.mu.Lock()
		f.dialled = append(f.dialled, address)
		hangs := f.hanging[address]
		f.mu.Unlock()
		if hangs {
			select {
			case <-ctx.Done():
			case <-time.After(patience):
			}
			return nil, os.ErrDeadlineExceeded
		}
		return f, nil
	}
	return d.toBackend(16, 3*time.Second)
}

func (f *fakeLDAP) Close() error { return nil }

func (f *fakeLDAP) SimpleBind(q *ldap.SimpleBindRequest) (*ldap.SimpleBindResult, error) {
	time.Sleep(time.Millisecond) // so that binds overlap
	f.mu.Lock()
	defer f.mu.Unlock()
	refuse := func(code string) error {
		return ldap.NewError(ldap.LDAPResultInvalidCredentials, errors.New("AcceptSecurityContext error, data "+code+", v1db1"))
	}
	for dn, e := range f.entries {
		if foldName(dn) != foldName(strings.ReplaceAll(q.Username, `\ `, "")) && !strings.EqualFold(strings.Join(e["uid"], "")+"@example.org", q.Username) {
			continue
		}
		if len(e["refuseWith"]) > 0 {
			return nil, refuse(e["refuseWith"][0])
		}
		if slices.Contains(e["userPassword"], q.Password) {
			f.count[dn] = 0
			delete(e, "badPwdCount")
			delete(e, "pwdFailureTime")
			return &ldap.SimpleBindResult{}, nil
		}
		f.noteFailure(dn)
	}
	return nil, refuse("52e")
}

func (f *fakeLDAP) noteFailure(dn string) {
	now, e := time.Now(), f.entries[dn]
	if now.Sub(f.last[dn]) > 30*time.Minute && f.shows != "pwdFailureTime" {
		f.count[dn] = 0
	}
	f.failed[dn]++
	f.count[dn]++
	f.last[dn], f.peak[dn] = now, max(f.peak[dn], f.count[dn])
	switch f.touch(dn); f.shows {
	case "badPwdCount":
		e["badPwdCount"], e["badPasswordTime"] = []string{fmt.Sprint(f.count[dn])}, []string{asFileTime(now)}
	case "pwdFailureTime":
		e["pwdFailureTime"] = append(e["pwdFailureTime"], now.UTC().Format("20060102150405.000000Z"))
	}
}

func asFileTime(t time.Time) string { return fmt.Sprint((t.Unix() + 11_644_473_600) * 10_000_000) }

func (f *fakeLDAP) Search(q *ldap.SearchRequest) (*ldap.SearchResult, error) {
	if _, err := ldap.CompileFilter(q.Filter); err != nil {
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	result := &ldap.SearchResult{}
	for dn, e := range f.entries {
		inScope := strings.EqualFold(dn, q.BaseDN) || q.Scope != ldap.ScopeBaseObject && strings.HasSuffix(strings.ToLower(dn), strings.ToLower(q.BaseDN))
		if is, _ := matches(e, q.Filter); is && inScope {
			shown := attributes{}
			for _, name := range q.Attributes {
				shown[name] = slices.Clone(e[name])
			}
			result.Entries = append(result.Entries, ldap.NewEntry(dn, shown))
		}
	}
	return result, nil
}

// matches evaluates the first filter of a text: and, or, presence or equality.
func matches(e attributes, filter string) (is bool, rest string) {
	if op := filter[1]; op == '&' || op == '|' {
		all, some := true, false
		for rest = filter[2:]; rest[0] == '('; {
			is, rest = matches(e, rest)
			all, some = all && is, some || is
		}
		return op == '&' && all || op == '|' && some, rest[1:]
	}
	item, rest, _ := strings.Cut(filter[1:], ")")
	attribute, escaped, _ := strings.Cut(item, "=")
	parts := strings.Split(escaped, `\`)
	for i, part := range parts[1:] {
		b, _ := hex.DecodeString(part[:2])
		parts[i+1] = string(b) + part[2:]
	}
	want := strings.Join(parts, "")
	return slices.ContainsFunc(e[attribute], func(value string) bool {
		return escaped == "*" || value == want || attribute != "objectSid" && foldName(value) == foldName(want)
	}), rest
}
