package migrate

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/migrate/mosquitto"
)

// denyAll replaces the rules of a subject whose deny rules cannot be imported, which would otherwise get
// whatever its roles and * allow. Subjects that Mosquitto evaluates earlier keep their rules. It names each
// reserved prefix, because neither # nor $+ matches those.
var denyAll = []string{
	"deny both #", "deny both $+/#", "deny both $SYS/#", "deny both $CONTROL/#", "deny both $presence/#",
	"deny both $refused/#", "deny both $connect/#", "deny both $history/#", "deny both $alarms/#",
}

// validateAccess applies the node's validation to the planned users and ACLs. It drops invalid users, and
// replaces invalid rules with denyAll.
func (p *Plan) validateAccess() {
	for _, n := range p.notes {
		if n.DeniedSubject != "" {
			p.denySubject(n.DeniedSubject, fmt.Sprintf("a deny rule cannot be imported (%s)", n.Text))
		}
	}
	p.users = slices.DeleteFunc(p.users, func(u api.ImportUser) bool {
		err := u.Check(false)
		if err == nil {
			return false
		}
		p.reject(mosquitto.UserKey(u.Name), err.Error())
		if len(u.Roles) > 0 || u.Disabled { // The user could still log in by other means, without these restrictions.
			p.denySubject(auth.UserSubject(u.Name), "the user cannot be imported")
		}
		return true
	})
	for _, l := range p.acls {
		if _, err := l.Parse(); err != nil {
			p.denySubject(l.Subject, err.Error())
		}
	}
	for _, role := range p.anonymousRoles {
		if p.denied[auth.RoleSubject(role)] && auth.ValidRole(role) == nil {
			p.denySubject(anonymous, "the rules of its role "+role+" cannot be imported")
		}
	}
	p.acls = slices.DeleteFunc(p.acls, func(l api.Acl) bool { return p.denied[l.Subject] })
	for _, subject := range slices.Sorted(maps.Keys(p.denied)) {
		if auth.ValidSubject(subject) == nil { // An invalid subject matches no client.
			p.acls = append(p.acls, api.Acl{Subject: subject, Rules: denyAll})
		}
	}
	if p.rulesUnread { // Nothing is granted, so no rules are needed that would hinder the next import.
		p.denied[everyone] = true
	}
}

// denySubject records that an ACL subject gets no access, and adds the cause to the report.
func (p *Plan) denySubject(subject, cause string) {
	if p.denied[subject] {
		return
	}
	p.denied[subject] = true
	if auth.ValidSubject(subject) == nil {
		cause += fmt.Sprintf("; all access is denied instead: correct the file before you import it, or replace these rules with mqcluster acl set '%s'", subject)
	}
	p.reject(mosquitto.RulesKey(subject), cause)
}

// reject reports that the user or rules with this note key are not imported.
func (p *Plan) reject(key, why string) {
	p.rejected[key] = strings.ReplaceAll(why, "\n", "; ")
	p.outcomes = append(p.outcomes, mosquitto.Note{File: p.file, Text: fmt.Sprintf("%.200s", key), Verdict: mosquitto.NotSupported, Why: p.rejected[key]})
}

// skipACL denies the subjects that have deny rules in an ACL file that is not imported.
func (p *Plan) skipACL(file string) {
	data, err := p.files.ReadFile(file)
	if err != nil {
		return // The report already says that none of its rules is imported.
	}
	acl, notes := p.parseACL(file, data)
	for _, l := range p.fileACLs(acl) {
		if hasDenyRule(l) {
			p.denySubject(l.Subject, "its deny rules in "+file+" are not imported")
		}
	}
	for _, n := range notes {
		if n.DeniedSubject != "" {
			p.denySubject(n.DeniedSubject, "its deny rules in "+file+" are not imported")
		}
	}
}

// skipDynsec denies the subjects whose roles have deny rules in a dynamic security file that is not imported.
func (p *Plan) skipDynsec(file string) {
	data, err := p.files.ReadFile(file)
	if err != nil {
		return
	}
	d, notes, err := mosquitto.ParseDynsec(file, data)
	if err != nil {
		return
	}
	restricting := map[string]bool{}
	for _, l := range dynsecACLs(d) {
		restricting[l.Subject] = hasDenyRule(l)
	}
	for _, n := range notes {
		restricting[n.DeniedSubject] = true
	}
	check := func(subject string, roles []string) {
		if slices.ContainsFunc(roles, func(role string) bool { return restricting[auth.RoleSubject(role)] }) {
			p.denySubject(subject, "the deny rules of its roles in "+file+" are not imported")
		}
	}
	for _, c := range d.Clients {
		check(auth.UserSubject(c.Name), c.Roles)
	}
	check(anonymous, d.AnonymousRoles)
}

func hasDenyRule(l api.Acl) bool {
	return slices.ContainsFunc(l.Rules, func(rule string) bool { return strings.HasPrefix(rule, "deny ") })
}

func appliesTo(subject string, u api.ImportUser) bool {
	return subject == everyone || subject == auth.UserSubject(u.Name) ||
		slices.ContainsFunc(u.Roles, func(role string) bool { return subject == auth.RoleSubject(role) })
}

// rejectedDenials returns the subjects in sent whose rules include a deny rule and were not imported.
func (p *Plan) rejectedDenials(sent []api.Acl) (subjects []string) {
	for _, l := range sent {
		if p.notStored[mosquitto.RulesKey(l.Subject)] && hasDenyRule(l) {
			subjects = append(subjects, l.Subject)
		}
	}
	return subjects
}

// withhold omits the user or rules with this note key, which would grant subject what the rules of
// rejectedSubject, which were not imported, deny.
func (p *Plan) withhold(key, subject, rejectedSubject string) {
	p.denied[subject], p.notStored[key] = true, true
	p.reject(key, fmt.Sprintf("left out, because the cluster did not take the deny rules of %s: remove its present rules with mqcluster acl set '%[1]s' --clear, and import again", rejectedSubject))
}
