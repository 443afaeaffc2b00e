package access

import (
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/spelling"
	"github.com/mqcluster/mqcluster/mqtt/playback"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

const (
	MaxACLWarnings = 20
	// maxComparedFilterBytes limits the search for rules that earlier ones cover, which is quadratic.
	maxComparedFilterBytes = 64 << 20
)

var (
	// foreignPlaceholder matches those of other brokers, such as ${username}, ${{clientid}} and {client_id}.
	foreignPlaceholder = regexp.MustCompile(`(?i)\$\{+[^{}/]*\}+|(?:^|[^%{])(\{+(?:user|client)_?(?:name|id)?\}+)`)
	// percentWord matches what may be meant as a placeholder, and a URL escape such as %2F or %C3.
	percentWord = regexp.MustCompile(`%(?:[0-9A-F]{2}|[A-Za-z])`)
	// exactMatch matches EMQX's ways to ask for the filter itself and not for what it covers.
	exactMatch = regexp.MustCompile(`^(?:eq\s|\{\s*eq\s*,)`)
	// nameWord matches a word in a name, with the separator after it.
	nameWord = regexp.MustCompile(`[a-z]{3,}[-_. ]?`)
	// quotedFilter matches a filter that kept the quotes of a shell, a document or another broker's file.
	quotedFilter = regexp.MustCompile("^[\"'`“”„‘’«].*[\"'`“”‘’»]$")
)

// ACLWarnings describes the valid rules that are unlikely to do what their author meant.
func ACLWarnings(a auth.ACL) (all []error) {
	compared := 0
	for i, r := range a.Rules {
		why := ruleWarning(a.Subject, r)
		if compared += i * (len(r.Filter) + 16); why == nil && compared < maxComparedFilterBytes {
			if by := findCoveringRule(a.Rules[:i], r); by >= 0 {
				why = fault.RuleCovered.New(by+1, a.Rules[by])
			}
		}
		if why == nil {
			continue
		}
		if len(all) == MaxACLWarnings {
			return append(all, fault.RuleWarningsOmitted.New())
		}
		all = append(all, fault.RuleWarning.New(i+1, r, why))
	}
	return all
}

// ruleWarning says what is wrong with a rule by itself, or returns nil.
func ruleWarning(subject string, r auth.Rule) error {
	foreign := foreignPlaceholder.FindStringSubmatch(r.Filter)
	unknown := unknownPlaceholder(r.Filter)
	switch {
	case exactMatch.MatchString(r.Filter):
		return fault.RuleHasEq.New()
	case quotedFilter.MatchString(r.Filter):
		return fault.RuleHasQuotes.New()
	case foreign != nil:
		if foreign[1] != "" {
			foreign[0] = foreign[1]
		}
		return fault.RulePlaceholderUnknown.New(foreign[0], placeholderAdvice(foreign[0]))
	case unknown != "":
		return fault.RulePlaceholderUnknown.New(unknown, placeholderAdvice(unknown))
	case r.Action == auth.Join && strings.Contains(r.Filter, "*"):
		return fault.RuleGroupHasStar.New()
	case slices.Contains(strings.Split(r.Filter, "/"), "*"):
		return fault.RuleHasStar.New()
	case !r.Allow && r.Filter == "#" && (r.Action == auth.Subscribe || r.Action == auth.Request):
		return fault.RuleDeniesAll.New()
	case r.Action == auth.Publish && auth.Reserved(r.Filter):
		return fault.RuleReserved.New()
	case r.Allow && r.Action == auth.Both && auth.Reserved(r.Filter):
		return fault.RuleHalfReserved.New()
	case playback.HasHistoryPrefix(r.Filter) && !canMatchReplay(r.Filter):
		return fault.RuleMissesReplay.New()
	case strings.HasPrefix(r.Filter, "$queue/"):
		return fault.RuleHasQueue.New()
	case subject == auth.Anonymous && (strings.Contains(r.Filter, "%u") || strings.Contains(r.Filter, "%{user}")):
		return fault.RuleAnonymousUser.New()
	}
	return nil
}

// joinWarnings warns if a allows joining a group while no rule of p denies joining any. p already includes a.
func joinWarnings(p *auth.Policy, a auth.ACL) []error {
	if !slices.ContainsFunc(a.Rules, func(r auth.Rule) bool { return r.Action == auth.Join }) {
		return nil
	}
	for subject := range p.EachSubject {
		acl, _ := p.ACL(subject)
		if slices.ContainsFunc(acl.Rules, func(r auth.Rule) bool { return r.Action == auth.Join && !r.Allow }) {
			return nil
		}
	}
	return []error{fault.JoinNotRestricted.New()}
}

// canMatchReplay reports whether a filter below $history can match a replayed topic.
func canMatchReplay(filter string) bool {
	levels := strings.Split(filter, "/")
	for i, level := range levels[1:min(len(levels), playback.Levels)] {
		_, notFrom := playback.ParseFrom(level, time.Time{})
		_, notOffset := playback.ParseOffset(level)
		if level == "#" {
			return true
		}
		if level != "+" && (i == 0 && notFrom != nil || i == 1 && notOffset != nil) {
			return false
		}
	}
	return len(levels) > playback.Levels
}

// unknownPlaceholder returns the first % and letter in filter that is neither %u nor %c, or "".
func unknownPlaceholder(filter string) string {
	for _, word := range percentWord.FindAllString(filter, -1) {
		if len(word) == 2 && word != "%u" && word != "%c" {
			return word
		}
	}
	return ""
}

// placeholderAdvice says what to write in place of another broker's placeholder.
func placeholderAdvice(foreign string) error {
	switch name := strings.ToLower(strings.Trim(foreign, "${}")); {
	case name == "cert_common_name" || name == "cert.cn" || name == "cn":
		return fault.UseCommonName.New()
	case foreign == "%C": // EMQX 4
		return fault.UseClientOrCommonName.New()
	case foreign == "%d" || strings.HasPrefix(name, "cert"):
		return fault.UseCertificateField.New()
	case foreign == "%a" || name == "peerhost" || name == "ipaddress":
		return fault.NoAddressPlaceholder.New()
	}
	return fault.UseUserOrClient.New()
}

// findCoveringRule returns the index of the earlier rule after which r can no longer match, or -1.
func findCoveringRule(earlier []auth.Rule, r auth.Rule) int {
	open := r.Action.Parts()
	for i, e := range earlier {
		// %{user} and %{client} may stand for several levels, which a + does not cover.
		if e.Action.Parts()&open == 0 || r.Levelled() && strings.Contains(e.Filter, "+") || !auth.Covers(e.Filter, r.Filter) {
			continue
		}
		if open &^= e.Action.Parts(); open == 0 {
			return i
		}
	}
	return -1
}

// areNamesSimilar reports whether two names or subjects differ at most in letter case, surrounding
// white space, and the prefixes user: and role:.
func areNamesSimilar(a, b string) bool {
	return strings.EqualFold(trimSubjectPrefix(a), trimSubjectPrefix(b))
}

// isMisspelling reports whether two names differ by one typing error in a word. Names of one series, such as
// floor1 and floor2, or zone-a and zone-b, do not.
func isMisspelling(a, b string) bool {
	return max(len(a)-len(b), len(b)-len(a)) <= 1 && spelling.Distance(a, b) == 1 &&
		nameWord.ReplaceAllString(a, "*") == nameWord.ReplaceAllString(b, "*")
}

// rolesWithRulesLike returns the other roles that have rules, and that role may be a typo of.
func rolesWithRulesLike(p *auth.Policy, role string) (meant []string) {
	for subject := range p.EachSubject {
		other, ofRole := strings.CutPrefix(subject, auth.RoleSubject(""))
		if ofRole && other != role && (areNamesSimilar(other, role) || isMisspelling(other, role)) {
			meant = append(meant, other)
		}
	}
	return meant
}

func trimSubjectPrefix(name string) string {
	name = strings.TrimPrefix(name, auth.UserSubject(""))
	return strings.TrimSpace(strings.TrimPrefix(name, auth.RoleSubject("")))
}

// subjectWarnings warns of an ACL subject that applies to no user. If admitsUnknown is set, clients can have
// names and roles that the cluster does not store, so only a likely typo gets a warning.
func subjectWarnings(p *auth.Policy, subject string, admitsUnknown bool) []error {
	name, ofUser := strings.CutPrefix(subject, auth.UserSubject(""))
	role, ofRole := strings.CutPrefix(subject, auth.RoleSubject(""))
	if _, exists := p.User(name); ofUser && exists || !ofUser && !ofRole {
		return nil
	}
	var meant []string
	roles, inUse := p.Roles(), map[string]bool{}
	for u := range p.EachUser {
		if ofRole && roles.Has(u, role) {
			return nil
		}
		if areNamesSimilar(u.Name, subject) || ofUser && isMisspelling(u.Name, name) {
			meant = append(meant, auth.UserSubject(u.Name))
		}
		for _, held := range roles.Of(u) {
			inUse[held] = true
		}
	}
	for held := range inUse {
		if areNamesSimilar(held, subject) || ofRole && isMisspelling(held, role) {
			meant = append(meant, auth.RoleSubject(held))
		}
	}
	if ofRole && len(meant) == 0 {
		for _, other := range rolesWithRulesLike(p, role) {
			meant = append(meant, auth.RoleSubject(other))
		}
	}
	problem := fault.UserUnknown.New(name)
	if ofRole {
		problem = fault.RoleUnused.New(role)
	}
	switch {
	case len(meant) > 0:
		return []error{fault.NameSimilar.New(problem, slices.Min(meant))}
	case strings.Contains(subject, "*"):
		return []error{fault.NameHasStar.New(problem)}
	case !admitsUnknown:
		return []error{fault.NameUnknown.New(problem)}
	}
	return nil
}

// storedSubjectWarnings is subjectWarnings for a subject as it is stored, in a policy with all tenants.
func storedSubjectWarnings(p *auth.Policy, stored string, admitsUnknown bool) []error {
	tenant, subject := tenancy.SplitSubject(stored)
	if name, ofUser := strings.CutPrefix(subject, auth.UserSubject("")); ofUser && tenant == "" {
		if owner := p.TenantOfName(name); owner != "" {
			return []error{fault.RulesOutsideTenant.New(name, owner)}
		}
	}
	return subjectWarnings(p.Within(tenant), subject, admitsUnknown)
}

// certNameWarnings warns if the name of a new client certificate has no user.
func certNameWarnings(p *auth.Policy, name string) []error {
	if _, exists := p.Find(name); exists {
		return nil
	}
	var meant []string
	for u := range p.EachUser {
		if areNamesSimilar(u.Name, name) || isMisspelling(u.Name, name) {
			meant = append(meant, u.Name)
		}
	}
	if len(meant) > 0 {
		return []error{fault.NameSimilar.New(fault.UserUnknown.New(name), slices.Min(meant))}
	}
	return []error{fault.NameUnknown.New(fault.UserUnknown.New(name))}
}

// userWarnings describes why a change of a user may not have the intended effect. p already includes put.
func userWarnings(p *auth.Policy, put *logpb.UserPut, bans func() []*logpb.Ban, now time.Time) (all []error) {
	if put.Create {
		all = newUserNameWarnings(p, put.Name)
	}
	for _, role := range put.Roles {
		all = append(all, roleWarnings(p, role)...)
	}
	if put.Disabled == nil || *put.Disabled {
		return all
	}
	if u, _ := p.User(put.Name); u.Expired(now) {
		all = append(all, fault.UserStillExpired.New())
	}
	if slices.ContainsFunc(bans(), func(b *logpb.Ban) bool { return b.Kind == auth.BanUser && b.Value == put.Name }) {
		all = append(all, fault.UserStillBanned.New())
	}
	return all
}

func newUserNameWarnings(p *auth.Policy, name string) []error {
	for u := range p.EachUser {
		if u.Name != name && areNamesSimilar(u.Name, name) {
			return []error{fault.UserSimilar.New(name, u.Name)}
		}
	}
	if strings.TrimSpace(name) != name {
		return []error{fault.NamePadded.New("user", name)}
	}
	return nil
}

// roleWarnings warns only of a likely typo, because users often get a role before it has rules.
func roleWarnings(p *auth.Policy, role string) []error {
	if _, hasRules := p.ACL(auth.RoleSubject(role)); hasRules {
		return nil
	}
	meant := rolesWithRulesLike(p, role)
	if len(meant) == 0 {
		return nil
	}
	return []error{fault.RoleSimilar.New(role, slices.Min(meant))}
}
