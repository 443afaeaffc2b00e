package migrate

import (
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/migrate/mosquitto"
)

func (p *Plan) planDynsecFile(file string) {
	data, err := p.files.ReadFile(file)
	var d *mosquitto.Dynsec
	var notes []mosquitto.Note
	if err == nil {
		d, notes, err = mosquitto.ParseDynsec(file, data)
	}
	if err != nil {
		p.reportUnreadable(file, err, "its clients and roles are unknown and no permissions are granted")
		p.rulesUnread = true
		return
	}
	p.notes = append(p.notes, notes...)
	for _, c := range d.Clients {
		p.addUser(api.ImportUser{Name: c.Name, Hash: c.Hash, Disabled: c.Disabled, Roles: c.Roles}, file)
	}
	p.acls = append(p.acls, dynsecACLs(d)...)
	p.anonymousRoles = d.AnonymousRoles
}

func dynsecACLs(d *mosquitto.Dynsec) (out []api.Acl) {
	byRole := map[string][]string{}
	for _, role := range d.Roles {
		rules := dynsecRoleRules(d, role)
		byRole[role.Name] = rules
		if len(rules) > 0 {
			out = append(out, api.Acl{Subject: "role:" + role.Name, Rules: rules})
		}
	}
	var anonymousRules []string
	for _, role := range d.AnonymousRoles {
		anonymousRules = append(anonymousRules, byRole[role]...)
	}
	if len(anonymousRules) > 0 {
		out = append(out, api.Acl{Subject: anonymous, Rules: anonymousRules})
	}
	var defaults []string
	for _, x := range []struct {
		allow  bool
		action string
	}{{d.Default.Send, "publish"}, {d.Default.Receive, "receive"}, {d.Default.Subscribe, "request"}} {
		if x.allow {
			defaults = append(defaults, "allow "+x.action+" #")
			if x.action != "publish" {
				defaults = append(defaults, "allow "+x.action+" $SYS/#")
			}
			defaults = append(defaults, "allow "+x.action+" $+/#")
		}
	}
	if len(defaults) > 0 {
		out = append(out, api.Acl{Subject: everyone, Rules: defaults})
	}
	return out
}

func dynsecRoleRules(d *mosquitto.Dynsec, role mosquitto.DynsecRole) (out []string) {
	for _, a := range role.ACLs {
		word := map[bool]string{true: "allow", false: "deny"}[a.Allow]
		switch a.Type {
		case mosquitto.PublishClientSend:
			// Mosquitto never lets a client publish under $SYS, regardless of the rules.
			if !a.Allow || !strings.HasPrefix(a.Topic, "$SYS") {
				out = append(out, word+" publish "+quoteFilter(a.Topic))
			}
		case mosquitto.PublishClientReceive:
			out = append(out, word+" receive "+quoteFilter(a.Topic))
		case mosquitto.SubscribeLiteral, mosquitto.SubscribePattern:
			if role.NoWildcards && a.Allow && strings.ContainsAny(a.Topic, "+#") {
				continue
			}
			out = append(out, word+" request "+quoteFilter(a.Topic))
			if rest, wild := cutLeadingWildcard(a.Topic); a.Type == mosquitto.SubscribePattern && !d.Version21 && wild {
				out = append(out, word+" request "+quoteFilter("$SYS"+rest), word+" request "+quoteFilter("$+"+rest))
			}
		}
	}
	if role.NoWildcards {
		out = append(out, "deny request #", "deny request $SYS/#", "deny request $+/#")
	}
	return out
}

// cutLeadingWildcard returns the rest of a filter whose first level is a wildcard. In Mosquitto 2.0's
// dynamic security, such a wildcard also matches levels that begin with $.
func cutLeadingWildcard(filter string) (rest string, wild bool) {
	if filter == "#" {
		return "/#", true
	}
	return strings.CutPrefix(filter, "+")
}
