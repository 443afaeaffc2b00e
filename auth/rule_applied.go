package auth

import (
	"iter"
	"strings"
)

// AppliedRule is an ACL rule with its placeholders expanded for one client, for display to an operator.
type AppliedRule struct {
	Subject string
	Rule
	// Expanded is the filter with its placeholders replaced. It is empty if the rule is skipped, or
	// if it uses the client's certificate and that is not given.
	Expanded string
	// Skipped says why the rule never matches for this client.
	Skipped string
}

// AppliedRules yields the ACL rules that apply to a client, in evaluation order. A disabled user has none.
func (p *Policy) AppliedRules(w Who) iter.Seq[AppliedRule] {
	p, _, _ = p.viewFor(&w)
	return func(yield func(AppliedRule) bool) {
		sets, _ := p.rulesetsFor(&w)
		for _, s := range sets {
			for _, r := range s.acl.Rules {
				a := AppliedRule{Subject: s.acl.Subject, Rule: r}
				if err := r.Validate(); s.hasInvalidRule && err != nil {
					a.Skipped = err.Error()
				} else if w.Cert != (CertFields{}) || !strings.Contains(r.Filter, "%{cert.") {
					if a.Expanded, err = expandFilter(r.Filter, &w); err != nil {
						a.Skipped = err.Error()
					}
				}
				if !yield(a) {
					return
				}
			}
		}
	}
}
