package access

import (
	"bytes"
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/ops/change"
	"github.com/mqcluster/mqcluster/ops/manifest"
	"github.com/mqcluster/mqcluster/ops/resource"
)

// User is a user in a file for mqcluster apply. Without a password or hash, an existing user keeps its own.
type User struct {
	PasswordFile string `yaml:"password_file,secret" doc:"File that contains the password, relative to this file."`
	PasswordEnv  string `yaml:"password_env,secret" doc:"Environment variable that contains the password."`
	PasswordHash string `yaml:"password_hash,secret" doc:"An argon2id, bcrypt or Mosquitto hash of the password."`

	Description *string `yaml:"description" doc:"What and where the device is. If omitted, an existing user keeps its own."`

	Roles []string `yaml:"roles,flow" doc:"Roles, in the order in which their rules are checked."`
	// Disabled is nil if the file does not say. Such a file does not undo mqcluster user disable.
	Disabled *bool     `yaml:"disabled" doc:"If omitted, an existing user stays enabled or disabled."`
	Expires  expiry    `yaml:"expires" doc:"A date (the end of that day in UTC), an RFC 3339 time, or never."`
	Limits   api.Quota `yaml:"limits"`

	// Tenant is the one in whose entry the user is listed, or "" for the park.
	Tenant string `yaml:"-"`

	password []byte          // from PasswordFile or PasswordEnv
	hashed   *hashedPassword // of password, set by FilePasswords.Hash
}

// expiry is a time in Unix milliseconds, or 0 for never.
type expiry int64

func (e expiry) MarshalText() ([]byte, error) {
	if e == 0 {
		return []byte("never"), nil
	}
	return time.UnixMilli(int64(e)).UTC().AppendFormat(nil, time.RFC3339Nano), nil
}

func (e *expiry) UnmarshalText(text []byte) error {
	at, err := parseExpiry(string(text))
	*e = expiry(*at) // A file has no empty values, so at is not nil.
	return err
}

// UserKind defines how users are read from a file, compared, stored and exported.
var UserKind = &resource.Kind[User]{
	Section: manifest.Section[User]{
		Kind: fsm.KindUser, Key: "users", CheckName: auth.ValidUser,
		Help: "Users by name. An existing user keeps its password unless the file gives one.",
		AdjustSchema: func(t reflect.Type, s manifest.Object) manifest.Object {
			if t.Kind() == reflect.Int {
				s["minimum"] = 0
			}
			return s
		},
	},
	Names: func(now fsm.Objects) []string { return slices.Collect(maps.Keys(now.Users)) },
	Get: func(now fsm.Objects, name string) (*User, error) {
		if now.Users[name] == nil || isExternalUser(now, name) {
			return nil, nil
		}
		u := userFromRecord(now.Users[name])
		if !*u.Disabled {
			u.Disabled = nil
		}
		if *u.Description == "" {
			u.Description = nil
		}
		return u, nil
	},
	NotFound: fault.UserNotFound, Automatic: isExternalUser,
	Unexported: "users from authentication backends or device enrolment are not exported; a backup includes them",
	Remove: func(name string) *logpb.Item {
		return &logpb.Item{Kind: &logpb.Item_UserRemove{UserRemove: &logpb.UserRemove{Name: name, RevokeCerts: true}}}
	},
	Compare: compareUser,
}

// isExternalUser reports whether a user comes from an authentication backend or from enrolment. In another
// cluster, an exported user of this name would keep its owner from logging in or enrolling.
func isExternalUser(now fsm.Objects, name string) bool {
	u, _ := now.Policy.User(name)
	return u.Borrowed() || u.Source == auth.FromEnrolment
}

// userFromRecord returns the fields of a record, or those of a new user for nil.
func userFromRecord(rec *logpb.User) *User {
	return &User{
		Roles: rec.GetRoles(), Disabled: new(rec.GetDisabled()), Expires: expiry(rec.GetExpiresAt()),
		Limits: QuotaOf(rec.GetQuota()), Tenant: rec.GetTenant(), Description: new(rec.GetDescription()),
	}
}

// Check validates the roles and the description.
func (u *User) Check() error {
	return cmp.Or(auth.ValidRoles(u.Roles), auth.ValidDescription(*cmp.Or(u.Description, new(""))))
}

// ReadKey reads p if it is a password key, and reports whether it is. Its errors quote nothing: the value may
// be a password under the wrong key.
func (u *User) ReadKey(r *manifest.Reader, p manifest.Pair) bool {
	another := u.PasswordFile != "" || u.PasswordEnv != "" || u.PasswordHash != ""
	switch p.Key {
	case "password":
		r.Fail(p.Line, fault.FileHasPassword.New())
		return true
	case "password_hash":
		var ok bool
		if u.PasswordHash, ok = r.Text(p.Value, p.Key); ok && auth.ValidHash(u.PasswordHash) != nil {
			r.Fail(p.Line, fault.FileHashInvalid.New())
		}
	case "password_file":
		u.PasswordFile, u.password = p.Value.Value, readPassword(r, p, "file")
	case "password_env":
		u.PasswordEnv, u.password = p.Value.Value, readPassword(r, p, "env")
	default:
		return false
	}
	if another {
		r.Fail(p.Line, fault.FileHasTwoPasswords.New())
	}
	return true
}

func readPassword(r *manifest.Reader, p manifest.Pair, source string) []byte {
	text, _ := r.Secret(p, source, true)
	if err := auth.ValidPassword([]byte(text)); err != nil {
		r.Fail(p.Line, fault.AtKey.New(p.Key, err))
	}
	return []byte(text)
}

// hasDeclaredHash reports whether a user, which may be nil, needs no change for the hash in a file. A login may have
// replaced it with a stronger one of the same password, and a person with one of their own.
func hasDeclaredHash(rec *logpb.User, hash string) bool {
	if rec.GetFileHash() != "" && !rec.OwnPassword { // An operator has reset it, which the file undoes.
		return false
	}
	return rec.GetFileHash() == hash || bytes.Equal(rec.GetDeclaredHash(), fsm.HashDigest(hash))
}

// compareUser puts in c how next and its password differ from the stored user, and the commands to apply.
func compareUser(_ context.Context, p *resource.Plan, c *resource.Change, next *User) error {
	rec, secret := p.Now.Users[c.Name], *cmp.Or(next.hashed, &hashedPassword{})
	if rec != nil && rec.Tenant != next.Tenant {
		return fault.TenantDiffers.New(c.Name)
	}
	if next.PasswordHash != "" && !hasDeclaredHash(rec, next.PasswordHash) {
		secret.hash = next.PasswordHash
	}
	newHash := secret.hash != "" && secret.hash != rec.GetHash()
	if newHash && rec.GetHash() == "" {
		c.Details = []string{"password: set"}
	} else if newHash {
		c.Details = []string{"password: changed"}
	}
	c.Details = append(c.Details, manifest.Differences(userFromRecord(rec), next, rec != nil)...)
	if rec == nil || len(c.Details) > 0 {
		put := &logpb.UserPut{
			Name: c.Name, Update: rec != nil, NoPassword: rec == nil && !newHash,
			Roles: next.Roles, SetRoles: true, Disabled: next.Disabled, ExpiresAt: new(int64(next.Expires)), Description: next.Description,
		}
		if newHash {
			put.Hash, put.Scram, put.Declared = new(secret.hash), secret.scram, next.PasswordHash != ""
		}
		if err := cmp.Or(SetQuota(put, next.Limits), checkFilePassword(p, c, put, next.password)); err != nil {
			return err
		}
		item := UserItem(put)
		item.Tenant = next.Tenant
		c.Items = append(c.Items, item)
	}
	if !newHash && secret.scram != "" && rec.GetScram() == "" {
		keys := &logpb.UserPut{Name: c.Name, Hash: &rec.Hash, Replaces: rec.Hash, Scram: secret.scram}
		c.Items, c.Details = append(c.Items, UserItem(keys)), append(c.Details, "SCRAM keys: added")
	}
	if rec == nil && !newHash {
		c.Note = fault.UsersWithoutPassword.New()
	} else if next.Disabled == nil && rec.GetDisabled() {
		c.Note = fault.UsersStayDisabled.New()
	}
	return nil
}

// Hasher is the part of login.Authenticator that makes hashes.
type Hasher interface {
	HashUnlessSame(old string, password []byte) (string, error)
	AddScramKeys(put *logpb.UserPut, password []byte)
	HashWorkers() int
}

// FilePasswords hashes the passwords in the files of mqcluster apply, and caches the results. An unchanged
// password then costs no slow hash the next time, and an interrupted apply resumes. As in auth.Memory, a
// password is recognised by an HMAC whose key never leaves the memory of this process.
type FilePasswords struct {
	Hasher
	key   []byte
	cache simplelru.LRUCache[string, hashedPassword] // by user
}

// hashedPassword is the hash and SCRAM keys of a password, and the HMAC that identifies it in the cache.
type hashedPassword struct {
	hash, scram string
	mac         []byte
	// replaces is the user's hash that the password was found not to match.
	replaces string
}

// maxCachedPasswords take about 30 MB.
const maxCachedPasswords = 100_000

// NewFilePasswords returns a FilePasswords with an empty cache.
func NewFilePasswords(h Hasher) *FilePasswords {
	known, _ := lru.New[string, hashedPassword](maxCachedPasswords) // fails only for a size below 1
	return &FilePasswords{Hasher: h, key: []byte(rand.Text()), cache: known}
}

// PasswordState is the part of fsm.Store that FilePasswords reads.
type PasswordState interface {
	Limits() fsm.Limits
	Policy() *auth.Policy
	User(name string) *logpb.User
}

// Hash hashes the passwords of a file. The result is the existing hash where a password is unchanged.
func (s *FilePasswords) Hash(ctx context.Context, f *manifest.File, store PasswordState, dryRun bool,
	progress func(format string, args ...any)) error {
	users := manifest.Entries[User](f, fsm.KindUser)
	var todo []*manifest.Entry[User]
	for i := range users {
		if len(users[i].Value.password) > 0 {
			todo = append(todo, &users[i])
		}
	}
	scram := store.Limits().Scram
	if value := manifest.Lookup(f, fsm.KindSetting, "auth.scram", ""); value != "" {
		scram = value == "on"
	}
	var mu sync.Mutex
	policy, done, lastReport := store.Policy(), 0, time.Now()
	return change.InParallel(ctx, len(todo), s.HashWorkers(), func(_ context.Context, i int) (err error) {
		e := todo[i]
		u, _ := policy.User(e.Name)
		if u.Borrowed() {
			u = auth.User{} // only a new hash makes it the cluster's own user
		}
		if e.Value.hashed = (&hashedPassword{hash: "not computed in a dry run"}); wasReplacedByOwner(store.User(e.Name), e.Value.password) {
			e.Value.hashed = nil
		} else if u.Hash != "" || !dryRun {
			*e.Value.hashed, err = s.hashCached(e.Name, u, e.Value.password, scram)
		}
		mu.Lock()
		defer mu.Unlock()
		if done++; time.Since(lastReport) > 250*time.Millisecond {
			lastReport = time.Now()
			progress("checking passwords: %d of %d", done, len(todo))
		}
		return err
	})
}

// wasReplacedByOwner reports whether a person has replaced this password of a file with one of their own.
func wasReplacedByOwner(rec *logpb.User, password []byte) bool {
	if !rec.GetOwnPassword() {
		return false
	}
	same, _ := auth.Verify(rec.FileHash, password) // A damaged hash matches nothing.
	return same
}

func (s *FilePasswords) hashCached(name string, u auth.User, password []byte, scram bool) (h hashedPassword, err error) {
	mac := hmac.New(sha256.New, s.key)
	mac.Write([]byte(name + "\x00"))
	mac.Write(password)
	sum := mac.Sum(nil)
	if h, _ = s.cache.Get(name); !hmac.Equal(h.mac, sum) || h.hash != u.Hash && h.replaces != u.Hash {
		h = hashedPassword{mac: sum, replaces: u.Hash}
		if h.hash, err = s.HashUnlessSame(u.Hash, password); err != nil {
			return h, err
		}
	}
	if scram && h.scram == "" && (h.hash != u.Hash || u.Scram == "") {
		put := &logpb.UserPut{Name: name}
		s.AddScramKeys(put, password)
		h.scram = put.Scram
	}
	if s.cache.Add(name, h); !scram {
		h.scram = ""
	}
	return h, nil
}
