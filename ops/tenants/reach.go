package tenants

import (
	"fmt"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// describeReach returns warnings that name every rule, connector and history of the park that reaches a tenant's topics.
func describeReach(now fsm.Objects, n *tenancy.Namespace) (warnings []error) {
	warn := func(code fault.Code, names []string) {
		if slices.Sort(names); len(names) > 0 {
			warnings = append(warnings, code.New(n.Name, strings.Join(names, ", ")))
		}
	}
	var connectors, histories []string
	for name, c := range now.Connectors {
		if slices.ContainsFunc(c.Put.Subscriptions, func(s *logpb.Subscription) bool { return overlapsTenant(s.Filter, n) }) {
			connectors = append(connectors, name)
		}
	}
	for _, h := range now.Catalogue.Histories {
		if slices.ContainsFunc(h.Put().Filters, func(filter string) bool { return overlapsTenant(filter, n) }) {
			histories = append(histories, h.Name)
		}
	}
	warn(fault.ParkRulesReachTenant, reachingRules(now.Policy, n))
	warn(fault.ParkConnectorsReachTenant, connectors)
	warn(fault.ParkHistoriesReachTenant, histories)
	return warnings
}

// reachingRules returns the rules of the park that can allow a topic of a tenant, each after its subject.
func reachingRules(policy *auth.Policy, n *tenancy.Namespace) (rules []string) {
	park := policy.Within("")
	for subject := range park.EachSubject {
		acl, _ := park.ACL(subject)
		for _, r := range acl.Rules {
			if filter := strings.Replace(widestFilter(r), "$+/", tenancy.Root, 1); r.Allow && r.Action != auth.Join && r.Action != auth.Request && overlapsTenant(filter, n) {
				rules = append(rules, fmt.Sprintf("%s (%s)", subject, r))
			}
		}
	}
	return rules
}

func overlapsTenant(filter string, n *tenancy.Namespace) bool {
	return topics.Overlaps(filter, n.Prefix+"+/#") || topics.Overlaps(filter, n.SystemPrefix+"+/#")
}

// widestFilter returns the filter of a rule with a wildcard for each level that has a placeholder.
func widestFilter(r auth.Rule) string {
	levels := strings.Split(r.Filter, "/")
	for i, level := range levels {
		if strings.Contains(level, "%") {
			levels[i] = "+"
		}
	}
	return strings.Join(levels, "/")
}
