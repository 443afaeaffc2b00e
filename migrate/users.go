package migrate

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/migrate/mosquitto"
)

// listenerValues returns the distinct non-empty values of one security setting over all listeners, in order.
func (p *Plan) listenerValues(get func(*mosquitto.Security) string) (out []string) {
	for i := range p.cfg.Listeners {
		if name := get(&p.cfg.Listeners[i].Security); name != "" && !slices.Contains(out, name) {
			out = append(out, name)
		}
	}
	return out
}

func (p *Plan) usesCertIdentity() bool {
	return slices.ContainsFunc(p.cfg.Listeners, func(l mosquitto.Listener) bool { return l.IdentityAsUser || l.SubjectAsUser })
}

// logsInByCertificate reports whether Mosquitto admitted clients of l under a name from their certificates.
func logsInByCertificate(l *mosquitto.Listener) bool {
	return (l.IdentityAsUser || l.SubjectAsUser) && l.CertFile != "" && l.RequireCert
}

// whyUsersAreNeeded returns why a listener with use_identity_as_username must not get allow_unknown_users, or "".
// In each case, a device without a user could get access that Mosquitto did not give it.
func (p *Plan) whyUsersAreNeeded(l *mosquitto.Listener) string {
	s := &l.Security
	switch {
	case !logsInByCertificate(l):
		return "without certfile and require_certificate, mosquitto admits no client by its certificate"
	case p.tenant != "":
		return "a certificate without a user belongs to no tenant"
	case dynsecFile(s) != "" || unknownPlugin(s) != "":
		return "a plugin decided what its devices may do, and the rules of * may allow more"
	case s.ACLFile != "" && s.ACLFile != p.listenerValues(aclFile)[0]:
		return "its acl_file is not imported, and the rules of * may allow more"
	}
	return ""
}

// reportListenersThatNeedUsers adds a report line for each listener for which whyUsersAreNeeded has a reason.
func (p *Plan) reportListenersThatNeedUsers() {
	for i := range p.cfg.Listeners {
		l := &p.cfg.Listeners[i]
		if why := p.whyUsersAreNeeded(l); l.IdentityAsUser && why != "" {
			p.addNote(mosquitto.NotSupported, "listener "+strconv.Itoa(l.Port)+" does not get allow_unknown_users",
				why+": each common name needs a user; add missing ones with mqcluster user add NAME --no-password")
		}
	}
}

// planAccess adds the users and ACL rules to the plan. It grants full access only where Mosquitto did; a file
// that cannot be read or understood grants nothing.
func (p *Plan) planAccess() {
	passwords := p.listenerValues(func(s *mosquitto.Security) string { return s.PasswordFile })
	for _, file := range passwords {
		p.planPasswordFile(file)
	}
	p.reportListenersThatNeedUsers()
	acls := p.listenerValues(aclFile)
	dynsec := p.listenerValues(dynsecFile)
	modules := p.listenerValues(unknownPlugin)
	for _, more := range skipFirst(acls, 1) {
		p.skipACL(more)
	}
	for _, more := range skipFirst(dynsec, 1-min(len(acls), 1)) {
		p.skipDynsec(more)
	}
	for _, more := range slices.Concat(skipFirst(acls, 1), skipFirst(dynsec, 1)) {
		p.addNote(mosquitto.NotSupported, more, "the listeners have different permissions, and only those of the first are imported: add the rules in this file with mqcluster acl add")
	}
	if len(acls)+len(dynsec) > 0 {
		for _, module := range modules {
			p.addNote(mosquitto.NotSupported, module, "only the rules in files are imported: if this plugin denied anything that they allow, add deny rules with mqcluster acl add")
		}
	}
	admitsClients := p.checkAdmission(len(passwords)+len(dynsec)+len(modules) > 0)
	switch {
	case len(acls) > 0:
		for _, more := range dynsec {
			p.addNote(mosquitto.NotSupported, more, "an acl_file is also configured, and only its rules are imported: add the rules in this file with mqcluster acl add")
		}
		p.reportOpenListeners(acls[0])
		p.planACLFile(acls[0])
	case len(dynsec) > 0:
		p.reportOpenListeners(dynsec[0])
		p.planDynsecFile(dynsec[0])
	case len(modules) > 0:
		for _, module := range modules {
			p.addNote(mosquitto.NotSupported, module, "this plugin controlled permissions and its rules are unknown, so no permissions are granted: add rules with mqcluster acl add")
		}
	case p.cfg.Incomplete:
		p.addNote(mosquitto.NotSupported, "no acl_file", "an included file could not be read and may set acl_file, so no permissions are granted: make the file readable and import again, or add rules with mqcluster acl add")
	case admitsClients:
		p.acls = append(p.acls, api.Acl{Subject: everyone, Rules: []string{"allow both #", "allow subscribe $SYS/#", "allow both $+/#"}})
		p.notes = append(p.notes, mosquitto.Note{
			File: p.file, Text: "no acl_file", Verdict: mosquitto.Taken, Key: mosquitto.RulesKey(everyone),
			Why: "the rules of * give every client full access: restrict them with mqcluster acl set",
		})
	}
}

func aclFile(s *mosquitto.Security) string { return s.ACLFile }

func dynsecFile(s *mosquitto.Security) string {
	for _, p := range s.Plugins {
		if file, ok := p.Dynsec(); ok {
			return file
		}
	}
	return ""
}

func unknownPlugin(s *mosquitto.Security) string {
	if i := slices.IndexFunc(s.Plugins, mosquitto.Plugin.IsUnknown); i >= 0 {
		return s.Plugins[i].Path
	}
	return ""
}

// checkAdmission reports whether Mosquitto 2 would admit any client, and adds report lines for defaults that
// differ. hasUsers means that a password file or a plugin is configured.
func (p *Plan) checkAdmission(hasUsers bool) bool {
	open, explicit := false, false
	for i := range p.cfg.Listeners {
		l := &p.cfg.Listeners[i]
		open = open || l.Security.AllowAnonymous && !l.HTTP
		explicit = explicit || l.Security.AnonymousSet || l.Local
	}
	hasUsers = hasUsers || p.usesCertIdentity()
	switch {
	case !hasUsers && open:
		p.addNote(mosquitto.NotSupported, "no password_file", "mosquitto accepts any user name without a password: add users with mqcluster user add, or have clients connect without a user name")
	case !hasUsers && explicit:
		p.addNote(mosquitto.NotSupported, "no password_file", "mosquitto refuses every client with this configuration, so no permissions are granted: add users with mqcluster user add, and rules with mqcluster acl add")
	case !hasUsers:
		p.addNote(mosquitto.NotSupported, "no allow_anonymous", "with this configuration mosquitto 2.x refuses every client, whereas 1.x gave every client full access; the import follows 2.x: if you ran 1.x, add allow_anonymous true and import again")
	case !explicit:
		p.addNote(mosquitto.NotNeeded, "no allow_anonymous",
			"clients without a user name are refused, as in mosquitto 2.x; mosquitto 1.x may have allowed them")
	}
	return hasUsers || open
}

// reportOpenListeners adds a report line for each listener that had no ACL and now gets that of rulesFile.
func (p *Plan) reportOpenListeners(rulesFile string) {
	for i := range p.cfg.Listeners {
		l := &p.cfg.Listeners[i]
		if s := &l.Security; s.ACLFile == "" && len(s.Plugins) == 0 && !l.HTTP {
			p.addNote(mosquitto.NotSupported, "listener "+strconv.Itoa(l.Port)+" has no acl_file", "every client had full access on this listener, but permissions in mqcluster are cluster-wide: the rules of "+rulesFile+" apply; add more with mqcluster acl add")
		}
	}
}

func skipFirst[T any](l []T, n int) []T { return l[min(n, len(l)):] }

func (p *Plan) planPasswordFile(file string) {
	data, err := p.files.ReadFile(file)
	if err != nil {
		p.reportUnreadable(file, err, "its users are not imported")
		return
	}
	users, notes := mosquitto.ParsePasswords(file, data)
	p.notes = append(p.notes, notes...)
	for _, u := range users {
		p.addUser(api.ImportUser{Name: u.Name, Hash: u.Hash}, file)
	}
}

// addUser adds a user to the plan. The first definition wins; a later one with another password is reported.
func (p *Plan) addUser(u api.ImportUser, file string) {
	i, known := p.userIndex[u.Name]
	switch {
	case !known:
		u.Tenant = p.tenant
		p.userIndex[u.Name] = len(p.users)
		p.users = append(p.users, u)
	case u.Hash != "" && p.users[i].Hash != "" && p.users[i].Hash != u.Hash:
		p.addNote(mosquitto.NotSupported, fmt.Sprintf("user %s of %s", u.Name, file), "an earlier file defines this user with a different password, which takes precedence")
	}
}
