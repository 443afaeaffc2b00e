package fsm

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"strconv"
	"strings"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// Object identifies something that an operator stores in the cluster, such as a setting, an ACL or a user.
type Object struct{ Kind, Name string }

// These are the values of Object.Kind. They are stored, so they must not change.
const (
	KindSetting   = "setting"
	KindACL       = "acl"
	KindUser      = "user"
	KindConnector = "connector"
	KindHistory   = "history"
	KindShare     = "share"
	KindTenant    = "tenant"
	// KindBan cannot be declared in a file.
	KindBan = "ban"
)

// objectRecords is the part of objectTable that other subjects use. Connectors, histories, tenants and share
// strategies are objects too, but are kept with their own subjects.
type objectRecords struct {
	settings map[string]string
	acls     map[string]*logpb.Acl
	users    map[string]*logpb.User
	bans     map[string]*logpb.Ban // by banKey
	owners   map[Object]string     // which declarative file manages each object
	policy   *auth.Policy          // built from the users, ACLs and tenants
	applies  *logpb.ApplyState     // nil before the first; never changed in place
}

func newObjectRecords() objectRecords {
	return objectRecords{
		settings: map[string]string{}, acls: map[string]*logpb.Acl{}, users: map[string]*logpb.User{},
		bans: map[string]*logpb.Ban{}, owners: map[Object]string{},
	}
}

// objectTable holds the users, ACLs, bans and settings, and applies declarative files.
type objectTable struct {
	*common
	batch *batch
	objectRecords
	clientLogins map[string]map[string]*logpb.User // by user and auth.LoginKey
	answers      map[string]*storedAnswer          // by auth.Grant.Digest
	formerUsers  map[string]string                 // the tenants of removed users, by user name
	aclVersions  []*logpb.AclVersion               // the oldest first
	banDue       int64                             // cluster time at which the first ban expires; 0 for none
	bansChanged  bool                              // see indexChangedBans
	// deferPolicy is set during a bulk change, after which the policy of users and ACLs is rebuilt once.
	deferPolicy bool
	// inDeclaredFile is set while the commands of mqcluster apply are applied.
	inDeclaredFile bool

	histories *historyTable
	tenants   *tenantTable
	commands  interface {
		applyAdminCommand(it *logpb.Item, r *Result) error
	}
	effects interface {
		reloadLimits()
		syncRetainedPresence(previous string)
		enableQoS0Queues()
		disableQoS0Queues()
	}
	connectors interface {
		checkNewConnector(name string, existing int) error
	}
	devices interface{ deleteUserLastConnect(user string) }
	tokens  interface{ endLoginsOfUser(old, next *logpb.User) }
	certs   interface {
		clientCerts(subject string) (all []*logpb.Cert)
		revokeCertsOf(subject string)
	}
}

// applyObjectCommand applies a command that puts or removes an object.
func (a *applier) applyObjectCommand(it *logpb.Item, r *Result) error {
	switch k := it.Kind.(type) {
	case *logpb.Item_SettingPut:
		a.objects.applySettingPut(k.SettingPut)
	case *logpb.Item_AclPut:
		a.objects.applyACLPut(it.By.GetActor(), k.AclPut)
	case *logpb.Item_AclReplace:
		r.Err = a.objects.applyACLReplace(it.By.GetActor(), k.AclReplace)
	case *logpb.Item_UserPut:
		r.Err = a.objects.applyUserPut(it.Tenant, k.UserPut, r)
	case *logpb.Item_UserRemove:
		r.Err = a.objects.applyUserRemove(k.UserRemove)
	case *logpb.Item_ConnectorPut:
		r.Err = a.connectors.applyConnectorPut(k.ConnectorPut, r.Pos)
	case *logpb.Item_ConnectorRemove:
		r.Err = a.connectors.applyConnectorRemove(k.ConnectorRemove)
	case *logpb.Item_HistoryPut:
		r.Err = a.histories.applyHistoryPut(k.HistoryPut, r.Pos)
	case *logpb.Item_HistoryRemove:
		r.Err = a.histories.applyHistoryRemove(k.HistoryRemove)
	case *logpb.Item_SharePut:
		a.applySharePut(k.SharePut)
	case *logpb.Item_TenantPut:
		r.Err = a.tenants.applyTenantPut(k.TenantPut, r.Pos)
	case *logpb.Item_TenantSuspend:
		r.Err = a.tenants.applyTenantSuspend(k.TenantSuspend, r.Pos)
	case *logpb.Item_TenantRemove:
		r.Err = a.tenants.applyTenantRemove(k.TenantRemove)
	case *logpb.Item_TenantMove:
		r.Err = a.tenants.applyTenantMove(k.TenantMove)
	case *logpb.Item_TenantUsage:
		a.tenants.applyTenantUsage(k.TenantUsage)
	case *logpb.Item_BanPut:
		r.Err = a.objects.applyBanPut(k.BanPut)
	case *logpb.Item_BanRemove:
		r.Err = a.objects.applyBanRemove(k.BanRemove)
	default:
		return errUnknownCommand
	}
	return nil
}

// objectVersions has a function for each kind that returns the version of an object, or "" if it does not
// exist. Apply compares these texts, so all nodes must compute the same: changing one needs a feature level.
var objectVersions = map[string]func(all Objects, name string) string{
	KindSetting: func(all Objects, key string) string { return all.Settings[key] },
	KindShare:   func(all Objects, name string) string { return string(all.Shares[name]) },
	KindUser:    func(all Objects, name string) string { return UserVersion(all.Users[name]) },
	KindACL: func(all Objects, subject string) string {
		var text []byte
		for _, r := range all.ACLs[subject].GetRules() {
			text = fmt.Appendf(text, "%t %d %+q\n", r.Allow, r.Action, r.Filter)
		}
		return versionDigest(text)
	},
	KindConnector: func(all Objects, name string) string {
		if rec := all.Connectors[name]; rec != nil {
			return strconv.FormatUint(rec.Version, 10)
		}
		return ""
	},
	KindHistory: func(all Objects, name string) string {
		if h := findHistory(all.histories, name); h != nil {
			return strconv.FormatUint(uint64(h.Version), 10)
		}
		return ""
	},
	KindTenant: func(all Objects, name string) string {
		if t := all.Tenants.Get(name); t != nil && !t.Removed {
			return strconv.FormatUint(t.Version, 10)
		}
		return ""
	},
	// An automatic ban does not count, because an operator's ban always replaces it.
	KindBan: func(all Objects, name string) string {
		if b := all.Ban(name); b != nil && !b.Automatic {
			return versionDigest(fmt.Appendf(nil, "%d %d %s", b.Since, b.ExpiresAt, b.Reason))
		}
		return ""
	},
}

// UserVersion returns a hash of all fields that an operator can edit, or "" for nil. The record's own version
// stands in for the password, because a viewer may read the result and a login may rehash the password.
func UserVersion(u *logpb.User) string {
	if u == nil {
		return ""
	}
	// Unlike %q, %+q does not depend on the Unicode tables of the Go release.
	q := u.Quota
	return versionDigest(fmt.Appendf(nil, "%d %t %+q %d {%d %d %d %d %d %d %d}%s",
		u.Version, u.Disabled, u.Roles, u.ExpiresAt, q.GetMessageRate(), q.GetByteRate(), q.GetConnections(),
		q.GetSubscriptions(), q.GetPacketSize(), q.GetInflight(), q.GetTopicLevels(), u.Tenant))
}

func versionDigest(content []byte) string {
	if len(content) == 0 {
		return ""
	}
	sum := sha256.Sum256(content)
	return hex.EncodeToString(sum[:12])
}

// Objects are all stored objects as of one log index. The records are read-only.
type Objects struct {
	Settings   map[string]string
	ACLs       map[string]*logpb.Acl
	Users      map[string]*logpb.User
	Connectors map[string]*logpb.Connector
	Shares     map[string]ShareStrategy // by group name
	Tenants    Tenants
	Catalogue  *Catalogue
	Owners     map[Object]string
	Policy     *auth.Policy
	// ACLVersion is the number of the newest version of all ACLs together.
	ACLVersion uint64
	Applies    *logpb.ApplyState

	bans      map[string]*logpb.Ban
	histories []*History // Catalogue lags behind while a batch of entries is applied.
}

// objects returns all stored objects without copying their maps. The caller holds the apply lock.
func (ot *objectTable) objects() Objects {
	return Objects{
		Settings: ot.settings, ACLs: ot.acls, Users: ot.users, Connectors: ot.visible.connectors,
		Catalogue: ot.visible.catalogue, Owners: ot.owners, Policy: ot.policy, ACLVersion: ot.latestACLVersion(),
		Shares: ot.visible.shareStrategies, Applies: ot.applies, bans: ot.bans, histories: ot.histories.list, Tenants: ot.tenants.Tenants,
	}
}

// Objects returns a copy of all settings, users, ACLs and other objects, which later entries do not change.
func (s *Store) Objects() Objects {
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.state.objects.objects()
	o.Settings, o.ACLs, o.Users = maps.Clone(o.Settings), maps.Clone(o.ACLs), maps.Clone(o.Users)
	o.Owners, o.bans = maps.Clone(o.Owners), maps.Clone(o.bans)
	return o
}

// ObjectsFor is Objects for reading or editing one object. Users, ACLs, Owners and the bans have only
// that object, so its cost does not depend on their number. The other fields are complete.
func (s *Store) ObjectsFor(one Object) Objects {
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.state.objects.objects()
	o.Settings, o.ACLs, o.Users = maps.Clone(o.Settings), cloneEntry(o.ACLs, one.Name), cloneEntry(o.Users, one.Name)
	o.Owners, o.bans = cloneEntry(o.Owners, one), cloneEntry(o.bans, strings.Replace(one.Name, " ", banKeySeparator, 1))
	return o
}

func cloneEntry[K comparable, V any](all map[K]V, key K) map[K]V {
	if value, ok := all[key]; ok {
		return map[K]V{key: value}
	}
	return nil
}

// Version returns a text that changes with every edit of an object, and is empty if it does not exist.
func (o Objects) Version(object Object) string { return objectVersions[object.Kind](o, object.Name) }

// Ban returns the ban whose name is that of a BanObject, or nil.
func (o Objects) Ban(name string) *logpb.Ban {
	return o.bans[strings.Replace(name, " ", banKeySeparator, 1)]
}

// BanObject names the ban of an address, a user or a client ID.
func BanObject(kind, value string) Object { return Object{KindBan, kind + " " + value} }

func errEditConflict(o Object) error {
	return refused(fault.EditConflict, o.Kind, o.Name)
}
