package migrate

import (
	"fmt"
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/migrate/mosquitto"
)

// These are the ACL subjects other than users and roles.
const (
	everyone  = "*"
	anonymous = "anonymous"
)

// allowSubscribe ends the rules of *. With an ACL file, Mosquitto allows every SUBSCRIBE and checks each
// delivery instead.
var allowSubscribe = []string{"allow request #", "allow request $SYS/#", "allow request $+/#"}

func (p *Plan) planACLFile(file string) {
	data, err := p.files.ReadFile(file)
	if err != nil {
		p.reportUnreadable(file, err, "its rules are unknown and no permissions are granted")
		p.rulesUnread = true
		return
	}
	acl, notes := p.parseACL(file, data)
	p.notes = append(p.notes, notes...)
	for _, u := range acl.Users {
		if p.usesCertIdentity() {
			p.addUser(api.ImportUser{Name: u.Name}, file)
		}
	}
	p.acls = append(p.acls, p.fileACLs(acl)...)
}

// fileACLs converts a Mosquitto ACL file. It keeps Mosquitto's order of evaluation: the user's deny rules, the
// user's allow rules, the deny patterns, and the allow patterns.
func (p *Plan) fileACLs(acl *mosquitto.ACL) (out []api.Acl) {
	own := map[string][]string{}
	var names []string
	for _, u := range acl.Users {
		names = append(names, u.Name)
		own[u.Name] = convertRules(u.Rules, false)
	}
	for _, u := range p.users {
		if _, listed := own[u.Name]; !listed && strings.ContainsAny(u.Name, "+#") {
			names = append(names, u.Name)
		}
	}
	for _, name := range names {
		rules := own[name]
		if strings.ContainsAny(name, "+#") {
			// Mosquitto's patterns grant nothing to a user whose name contains a wildcard.
			rules = append(rules, "deny publish #", "deny receive #", "deny publish $SYS/#", "deny receive $SYS/#", "deny publish $+/#", "deny receive $+/#")
		}
		if len(rules) > 0 {
			out = append(out, api.Acl{Subject: "user:" + name, Rules: rules})
		}
	}
	if rules := convertRules(acl.Anonymous, false); len(rules) > 0 {
		out = append(out, api.Acl{Subject: anonymous, Rules: rules})
	}
	return append(out, api.Acl{Subject: everyone, Rules: append(convertRules(acl.Patterns, true), allowSubscribe...)})
}

// placeholders converts %u and %c to the forms that also match names with a slash, as Mosquitto's do.
var placeholders = strings.NewReplacer("%u", "%{user}", "%c", "%{client}")

func convertRules(rules []mosquitto.Rule, isPattern bool) (out []string) {
	for _, r := range rules {
		topic := r.Topic
		if isPattern {
			topic = placeholders.Replace(topic)
		}
		if r.Access&mosquitto.Deny != 0 {
			out = append(out, "deny publish "+quoteFilter(topic), "deny receive "+quoteFilter(topic))
			continue
		}
		// Mosquitto refuses publishes under $SYS, except for the state of bridges.
		if r.Access&mosquitto.Write != 0 && (!strings.HasPrefix(topic, "$SYS") || strings.HasPrefix(topic, "$SYS/broker/connection/")) {
			out = append(out, "allow publish "+quoteFilter(topic))
		}
		if r.Access&mosquitto.Read != 0 {
			out = append(out, "allow receive "+quoteFilter(topic))
		}
	}
	return out
}

func quoteFilter(filter string) string {
	if strings.TrimSpace(filter) != filter || strings.HasPrefix(filter, `"`) {
		return fmt.Sprintf("%q", filter)
	}
	return filter
}
