package mosquitto

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
)

// Dynsec is the parsed file of Mosquitto's dynamic-security plugin. Each client's roles and each role's rules
// are sorted in the order in which Mosquitto evaluates them.
type Dynsec struct {
	Clients []DynsecClient
	Roles   []DynsecRole
	// AnonymousRoles are the roles of the file's anonymousGroup, which apply to clients without a user name.
	AnonymousRoles []string
	Default        DynsecDefault
	// Version21 is set if Mosquitto 2.1 wrote the file. Unlike 2.0, it expands %u and %c in all but literal rules,
	// and its wildcards do not match topics that begin with $.
	Version21 bool
}

// DynsecClient is a user of the dynamic-security plugin, which calls users clients.
type DynsecClient struct {
	Name string
	// Hash has the format of a password file, such as $7$ITERATIONS$SALT$SUM. It is empty without a password.
	Hash     string
	Disabled bool
	// Roles lists the user's own roles, followed by those of its groups.
	Roles []string
}

// DynsecRole is a role of the dynamic-security plugin, with those of its rules that can be imported.
type DynsecRole struct {
	Name string
	// NoWildcards is set if the role's clients must not subscribe to filters with wildcards.
	NoWildcards bool
	ACLs        []DynsecACL
}

// DynsecACL is one access rule of a role in Mosquitto's dynamic-security plugin.
type DynsecACL struct {
	Type  string // one of the types below
	Topic string
	Allow bool
}

// The values of DynsecACL.Type.
const (
	PublishClientSend    = "publishClientSend"
	PublishClientReceive = "publishClientReceive"
	SubscribeLiteral     = "subscribeLiteral"
	SubscribePattern     = "subscribePattern"
	UnsubscribeLiteral   = "unsubscribeLiteral"
	UnsubscribePattern   = "unsubscribePattern"
)

// DynsecDefault says which actions the dynamic-security plugin allows when no rule matches.
type DynsecDefault struct {
	Send, Receive, Subscribe, Unsubscribe bool
}

// dynsecFile is the JSON structure of dynamic-security.json, without its display names and descriptions.
type dynsecFile struct {
	Default   map[string]bool `json:"defaultACLAccess"`
	Anonymous string          `json:"anonymousGroup"`
	Clients   []struct {
		Username   string     `json:"username"`
		ClientID   string     `json:"clientid"`
		Password   string     `json:"password"`
		Salt       string     `json:"salt"`
		Iterations int        `json:"iterations"`
		Encoded    string     `json:"encoded_password"` // written by Mosquitto 2.1
		Disabled   bool       `json:"disabled"`
		Roles      []roleRef  `json:"roles"`
		Groups     []groupRef `json:"groups"`
	} `json:"clients"`
	Groups []struct {
		Groupname string      `json:"groupname"`
		Roles     []roleRef   `json:"roles"`
		Clients   []clientRef `json:"clients"`
	} `json:"groups"`
	Roles []struct {
		Rolename string    `json:"rolename"`
		ACLs     []aclJSON `json:"acls"`
		Wild     *bool     `json:"allowwildcardsubs"` // written by Mosquitto 2.1
	} `json:"roles"`
}

type aclJSON struct {
	Type     string `json:"acltype"`
	Topic    string `json:"topic"`
	Priority int    `json:"priority"`
	Allow    bool   `json:"allow"`
}

type roleRef struct {
	Rolename string `json:"rolename"`
	Priority int    `json:"priority"`
}

type groupRef struct {
	Groupname string `json:"groupname"`
	Priority  int    `json:"priority"`
}

type clientRef struct {
	Username string `json:"username"`
	Priority int    `json:"priority"`
}

// typeOrder is a sort key: Mosquitto checks a role's literal filters before its patterns, at any priority.
func (a aclJSON) typeOrder() int {
	if a.Type == SubscribeLiteral {
		return 0
	}
	return 1
}

// ParseDynsec parses dynamic-security.json, with a note for every client, group, role, rule and default.
func ParseDynsec(file string, data []byte) (*Dynsec, []Note, error) {
	var f dynsecFile
	if err := json.NewDecoder(bytes.NewReader(data)).Decode(&f); err != nil {
		return nil, nil, fmt.Errorf("%s is not a valid dynamic security plugin file: %w", file, err)
	}
	r := dynsecReader{file: file, f: &f, out: new(Dynsec)}
	for _, role := range f.Roles {
		r.out.Version21 = r.out.Version21 || role.Wild != nil
	}
	for _, c := range f.Clients {
		r.out.Version21 = r.out.Version21 || c.Encoded != ""
	}
	r.readDefaults()
	r.readRoles()
	r.readGroups()
	r.readClients()
	return r.out, r.notes, nil
}

type dynsecReader struct {
	file         string
	f            *dynsecFile
	out          *Dynsec
	notes        []Note
	knownRoles   map[string]bool
	groupRoles   map[string][]string   // by group name, in order of priority
	clientGroups map[string][]groupRef // by user name, the groups that list the user
}

func (r *dynsecReader) addNote(v Verdict, why, format string, args ...any) {
	r.addRuleNote("", v, why, format, args...)
}

// addRuleNote adds a report entry for something that is imported as rules of the given ACL subject.
func (r *dynsecReader) addRuleNote(subject string, v Verdict, why, format string, args ...any) {
	n := newNote(r.file, 0, fmt.Sprintf(format, args...), v, why)
	if subject != "" {
		n.Key = RulesKey(subject)
	}
	r.notes = append(r.notes, n)
}

func (r *dynsecReader) lastNote() *Note { return &r.notes[len(r.notes)-1] }

func (r *dynsecReader) readDefaults() {
	d := &r.out.Default
	for _, k := range slices.Sorted(maps.Keys(r.f.Default)) {
		allow := r.f.Default[k]
		v, why := Taken, "imported as the last rules of *"
		switch k {
		case PublishClientSend:
			d.Send = allow
		case PublishClientReceive:
			d.Receive = allow
		case "subscribe":
			d.Subscribe = allow
		case "unsubscribe":
			d.Unsubscribe = allow
			v, why = NotNeeded, "clients can always unsubscribe"
			if !allow {
				v, why = NotSupported, "clients can always unsubscribe: no action is needed unless you rely on denying this"
			}
		default:
			v, why = NotSupported, "unknown default: add rules for * with mqcluster acl add"
		}
		r.addRuleNote("*", v, why, "defaultACLAccess %s: %v", k, allow)
	}
}

func (r *dynsecReader) readRoles() {
	r.knownRoles = map[string]bool{}
	for _, role := range r.f.Roles {
		if role.Rolename == "" || r.knownRoles[role.Rolename] {
			r.addNote(NotSupported, "the role has no name, or the same name as an earlier role: rename it and import again", "role %q", role.Rolename)
			if role.Rolename != "" && slices.ContainsFunc(role.ACLs, aclJSON.deniesAccess) {
				r.lastNote().DeniedSubject = "role:" + role.Rolename
			}
			continue
		}
		r.knownRoles[role.Rolename] = true
		r.addRuleNote("role:"+role.Rolename, Taken, "imported as role:"+role.Rolename, "role %q", role.Rolename)
		acls := slices.Clone(role.ACLs)
		slices.SortStableFunc(acls, func(a, b aclJSON) int {
			return cmp.Or(cmp.Compare(a.typeOrder(), b.typeOrder()), cmp.Compare(b.Priority, a.Priority))
		})
		out := DynsecRole{Name: role.Rolename, NoWildcards: role.Wild != nil && !*role.Wild}
		if out.NoWildcards {
			r.addNote(NotSupported, "mqcluster has no rule that denies only wildcard subscriptions: the role can subscribe only to the exact topics that its rules list; allow more with mqcluster acl add", "role %q: allowwildcardsubs false", role.Rolename)
		}
		for _, a := range acls {
			acl, v, why := DynsecACL{Type: a.Type, Topic: a.Topic, Allow: a.Allow}.translate(r.out.Version21)
			if v == Taken {
				out.ACLs = append(out.ACLs, acl)
			}
			r.addRuleNote("role:"+role.Rolename, v, why, "role %q: %s %s, allow %v, priority %d", role.Rolename, a.Type, a.Topic, a.Allow, a.Priority)
			if v == NotSupported && a.deniesAccess() {
				r.lastNote().DeniedSubject = "role:" + role.Rolename
			}
		}
		r.out.Roles = append(r.out.Roles, out)
	}
}

func (r *dynsecReader) readGroups() {
	r.groupRoles, r.clientGroups = map[string][]string{}, map[string][]groupRef{}
	for _, g := range r.f.Groups {
		r.groupRoles[g.Groupname] = r.resolveRoles(g.Roles, "group", g.Groupname)
		for _, c := range g.Clients {
			r.clientGroups[c.Username] = append(r.clientGroups[c.Username], groupRef{g.Groupname, c.Priority})
		}
		r.addNote(Taken, "the group's roles are assigned directly to its clients", "group %q", g.Groupname)
	}
	if name := r.f.Anonymous; name != "" {
		roles, ok := r.groupRoles[name]
		if !ok {
			r.addNote(NotSupported, "the group does not exist: correct the name", "anonymousGroup %q", name)
			return
		}
		r.out.AnonymousRoles = roles
		r.addRuleNote("anonymous", Taken, "the rules of the group's roles are imported as the rules of anonymous", "anonymousGroup %q", name)
	}
}

// resolveRoles returns the referenced roles' names, highest priority first. It reports and omits unknown
// roles, using kind and name to identify the client or group that refers to them.
func (r *dynsecReader) resolveRoles(refs []roleRef, kind, name string) []string {
	refs = slices.Clone(refs)
	slices.SortStableFunc(refs, func(a, b roleRef) int { return cmp.Compare(b.Priority, a.Priority) })
	var out []string
	for _, ref := range refs {
		if !r.knownRoles[ref.Rolename] {
			r.addNote(NotSupported, "the role does not exist: correct the name", "%s %q: role %q", kind, name, ref.Rolename)
			continue
		}
		out = append(out, ref.Rolename)
	}
	return out
}

func (r *dynsecReader) readClients() {
	seen := map[string]bool{}
	for _, c := range r.f.Clients {
		if c.Username == "" || seen[c.Username] {
			r.addNote(NotSupported, "the client has no user name, or the same name as an earlier client: rename it and import again", "client %q", c.Username)
			if c.Username != "" && len(c.Roles)+len(c.Groups) > 0 {
				r.lastNote().DeniedSubject = "user:" + c.Username
			}
			continue
		}
		seen[c.Username] = true
		out := DynsecClient{Name: c.Username, Disabled: c.Disabled}
		v, why := Taken, PasswordKept
		switch {
		case c.Encoded != "":
			out.Hash = c.Encoded
		case c.Password != "":
			out.Hash = fmt.Sprintf("$7$%d$%s$%s", c.Iterations, c.Salt, c.Password)
		default:
			why = "the user has no password and can log in only with a certificate"
		}
		if out.Hash != "" && whyHashUnusable(c.Username, out.Hash) != "" {
			v, why = NotSupported, "the password hash is unusable, so the user is imported without a password: set one with mqcluster user passwd"
			out.Hash = ""
		}
		out.Roles = r.resolveRoles(c.Roles, "client", c.Username)
		// The client or the group may record the membership. The client's list has the priorities.
		refs := slices.Concat(c.Groups, r.clientGroups[c.Username])
		slices.SortStableFunc(refs, func(a, b groupRef) int { return cmp.Compare(b.Priority, a.Priority) })
		for _, g := range refs {
			out.Roles = append(out.Roles, r.groupRoles[g.Groupname]...)
		}
		out.Roles = removeDuplicates(out.Roles)
		r.out.Clients = append(r.out.Clients, out)
		r.addNote(v, why, "client %q", c.Username)
		r.lastNote().Key = UserKey(c.Username)
		if c.ClientID != "" {
			r.addNote(NotSupported, "a user cannot be bound to a client ID: use rules with %c, or issue a certificate to the client", "client %q: clientid %q", c.Username, c.ClientID)
		}
	}
}

// removeDuplicates keeps only the first occurrence of each name. It modifies names in place.
func removeDuplicates(names []string) []string {
	seen := map[string]bool{}
	return slices.DeleteFunc(names, func(n string) bool {
		was := seen[n]
		seen[n] = true
		return was
	})
}
