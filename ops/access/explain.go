package access

import (
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// explainAccess returns whether p allows the client in q the action on q's topic, and which rule decides.
func explainAccess(p *auth.Policy, q api.AclQuestion, action auth.Action) api.AclAnswer {
	if u, _ := p.User(q.User); u.Tenant != "" { // The topic is the one that the user's devices use.
		p = p.Within(u.Tenant)
	}
	who := clientOf(q)
	if action == auth.Receive {
		e, partial := p.ExplainDelivery(who, q.Topic)
		return answerOf(e, partial, e.Clauses())
	}
	e := p.ExplainTo(who, action, q.Topic)
	if action == auth.Subscribe || action == auth.Both && e.Allowed {
		return explainSubscription(p, who, q.Topic, e)
	}
	return answerOf(e, false, e.Clauses())
}

// explainSubscription combines the decision on a SUBSCRIBE with that on the delivery of its messages.
func explainSubscription(p *auth.Policy, who auth.Who, filter string, request auth.Explanation) (a api.AclAnswer) {
	receive, partial := p.ExplainDelivery(who, filter)
	clauses := request.Clauses()
	switch {
	case !request.Allowed:
		a = answerOf(request, false, clauses)
	case !receive.Allowed:
		a = answerOf(receive, false, append(receive.Clauses(), fault.OnlyRequestAllowed.New(clauses[0])))
	case !partial && *decisionOf(request) == *decisionOf(receive):
		a = answerOf(request, false, clauses)
	default:
		for _, clause := range receive.Clauses() {
			if !strings.Contains(request.Why, clause.Error()) {
				clauses = append(clauses, clause)
			}
		}
		a = answerOf(receive, partial, clauses)
	}
	a.Request, a.Receive = decisionOf(request), decisionOf(receive)
	return a
}

func decisionOf(e auth.Explanation) *api.AclDecision {
	d := &api.AclDecision{Allowed: e.Allowed, Subject: e.Subject}
	if e.Rule != nil {
		d.Rule = e.Rule.String()
	}
	return d
}

func answerOf(e auth.Explanation, partial bool, clauses []error) api.AclAnswer {
	return api.AclAnswer{
		Allowed: e.Allowed, Partial: partial, Subject: e.Subject, Rule: decisionOf(e).Rule,
		Reason: strings.Join(fault.Texts(clauses), "; "), ReasonCodes: fault.CodesOf(clauses),
	}
}
