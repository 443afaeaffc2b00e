package access

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/dutycycle"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/natural"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// ACLItem returns the Raft command that replaces the rules of a subject. Without rules, it removes the ACL.
func ACLItem(a auth.ACL) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_AclPut{AclPut: &logpb.AclPut{Subject: a.Subject, Rules: fsm.RuleRecords(a.Rules)}}}
}

func ruleTexts(rules []*logpb.Rule) []string {
	out := []string{}
	for _, r := range rules {
		out = append(out, auth.Rule{Allow: r.Allow, Action: auth.Action(r.Action), Filter: r.Filter}.String())
	}
	return out
}

func clientOf(q api.AclQuestion) auth.Who {
	w := auth.Who{User: q.User, ClientID: q.Client, Cert: auth.CertFields(q.Cert)}
	if len(q.Roles) > 0 {
		w.Grant = &auth.Grant{Roles: q.Roles}
	}
	return w
}

// translateQueue changes a question about a subscription to $queue/FILTER as the broker changes that subscription.
func (s *Service) translateQueue(q *api.AclQuestion) {
	action, _ := auth.ParseAction(q.Action) // The caller reports an invalid action.
	if (action == auth.Subscribe || action == auth.Request || action == auth.Receive) && s.Store.Limits().EMQX {
		q.Topic, _ = topics.QueueAsShared(q.Topic)
	}
}

// maxEvaluatedRules limits the rules that all cases of one ACL test evaluate together, to some seconds of CPU
// time. 10,000 cases with 1,000 rules each are a fifth of it.
const maxEvaluatedRules = 50_000_000

// TestAcl checks test cases against the ACLs. One test runs at a time, on half of a core, until ctx ends.
func (s *Service) TestAcl(ctx context.Context, t api.AclTest) ([]api.AclCaseResult, error) {
	if err := s.aclTestSlot.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer s.aclTestSlot.Release(1)
	for i := range t.Cases {
		s.translateQueue(&t.Cases[i].AclQuestion)
	}
	return testACL(ctx, s.Store.Policy(), t)
}

// testACL evaluates the cases of t against policy, with the ACLs of t in place of those of the same subjects.
func testACL(ctx context.Context, policy *auth.Policy, t api.AclTest) ([]api.AclCaseResult, error) {
	if len(t.Cases) > api.MaxAclCases {
		return nil, fault.Errorf(fault.Invalid, "too many test cases (%d): send at most %d per request", len(t.Cases), api.MaxAclCases)
	}
	paced := dutycycle.New(ctx, func() {})
	for _, r := range t.Rules {
		if err := paced.PauseIfDue(); err != nil {
			return nil, err
		}
		a, err := r.Parse()
		if err != nil {
			return nil, fault.As(fault.Invalid, err)
		}
		policy = policy.WithACL(a)
	}
	work := 0
	for i, c := range t.Cases {
		if work += policy.RulesOf(clientOf(c.AclQuestion)); work > maxEvaluatedRules {
			return nil, fault.Errorf(fault.Invalid, "by case %d the test evaluates %d rules, and the limit is %d: send at most %d cases per request", i+1, work, maxEvaluatedRules, max(i, 1))
		}
	}
	out := make([]api.AclCaseResult, 0, len(t.Cases))
	for i, c := range t.Cases {
		if err := paced.PauseIfDue(); err != nil {
			return nil, err
		}
		action, err := auth.ParseAction(c.Action)
		if err != nil {
			return nil, fault.Errorf(fault.Invalid, "case %d: %w", i+1, err)
		}
		a := explainAccess(policy, c.AclQuestion, action)
		out = append(out, api.AclCaseResult{AclAnswer: a, Passed: a.Allowed == c.Allowed && (a.Partial || !c.Partial)})
	}
	return out, nil
}

// ListAclVersions returns the recorded ACL changes, each with its author and the rules before and after.
func (s *Service) ListAclVersions(context.Context) ([]api.AclVersion, error) {
	var out []api.AclVersion
	for _, v := range s.Store.Versions() {
		a := api.AclVersion{Version: v.Version, At: s.Store.Wall(v.Stamp), Actor: v.Actor}
		for _, c := range v.Changes {
			a.Changes = append(a.Changes, aclChange(c.Subject, c.Before, c.After))
		}
		out = append(out, a)
	}
	return out, nil
}

func aclChange(subject string, before, after []*logpb.Rule) api.AclChange {
	return api.AclChange{Subject: subject, Before: ruleTexts(before), After: ruleTexts(after)}
}

// RollbackAcl restores an earlier version of one ACL or of all. It fails if they change in the meantime.
func (s *Service) RollbackAcl(ctx context.Context, r api.AclRollback) (out api.AclRolledBack, err error) {
	if r.Subject != "" {
		if err := auth.ValidSubject(r.Subject); err != nil {
			return out, fault.As(fault.Invalid, err)
		}
	}
	out.Changes = []api.AclChange{}
	object := ACLKind.Object(r.Subject)
	out.Change, err = s.Changes.Edit(ctx, object, func(now fsm.Objects) (*logpb.Item, error) {
		then, err := rulesAtVersion(s.Store.Versions(), *r.Version, now.ACLVersion)
		replace := &logpb.AclReplace{Version: now.ACLVersion}
		for _, subject := range slices.Sorted(maps.Keys(then)) {
			current, _ := now.Policy.ACL(subject)
			c := aclChange(subject, fsm.RuleRecords(current.Rules), then[subject])
			if (r.Subject == "" || r.Subject == subject) && !slices.Equal(c.Before, c.After) {
				out.Changes = append(out.Changes, c)
				replace.Acls = append(replace.Acls, &logpb.AclPut{Subject: subject, Rules: then[subject]})
			}
		}
		switch {
		case len(replace.Acls) == 0:
			return nil, err
		case r.Subject != "":
			return &logpb.Item{Kind: &logpb.Item_AclPut{AclPut: replace.Acls[0]}}, nil
		}
		// This command has a condition of its own: the version of all ACLs.
		return &logpb.Item{Kind: &logpb.Item_AclReplace{AclReplace: replace}}, nil
	})
	if _, exists := s.Store.Policy().ACL(r.Subject); r.Subject != "" && !exists && len(out.Changes) == 0 {
		out.Warn(fault.SubjectNeverHadRules.New(r.Subject, *r.Version))
	}
	return out, err
}

// rulesAtVersion returns, by subject, the rules at version at of the ACLs that have changed since.
func rulesAtVersion(versions []*logpb.AclVersion, at, current uint64) (map[string][]*logpb.Rule, error) {
	oldest := current
	if len(versions) > 0 {
		oldest = versions[0].Version - 1 // the oldest change also records the rules before it
	}
	if at < oldest || at > current {
		return nil, fault.Errorf(fault.NotFound, "ACL version %d is not available, only versions %d to %d are: see mqcluster acl history", at, oldest, current)
	}
	if at != oldest && !slices.ContainsFunc(versions, func(v *logpb.AclVersion) bool { return v.Version == at }) {
		return nil, fault.Errorf(fault.NotFound, "ACL version %d does not exist, or was lost in a restore or a recovery: see mqcluster acl history", at)
	}
	then := map[string][]*logpb.Rule{}
	for _, v := range slices.Backward(versions) {
		if v.Version <= at {
			break
		}
		for _, c := range v.Changes {
			then[c.Subject] = c.Before
		}
	}
	return then, nil
}

// SetAcl replaces the rules of a subject. Without rules, it removes the ACL.
func (s *Service) SetAcl(ctx context.Context, r api.Acl) (api.Change, error) {
	a, err := r.Parse()
	if err != nil {
		return api.Change{}, fault.As(fault.Invalid, err)
	}
	if _, exists := s.Store.Policy().ACL(a.Subject); !exists && len(a.Rules) == 0 {
		return api.Change{NotApplied: []string{}, NotFound: true}, nil
	}
	managed := s.managedWarnings(a)
	change, err := s.Changes.Commit(ctx, ACLItem(a))
	change.Warn(append(s.aclWarnings(a), managed...)...)
	return change, err
}

// AddAcl sets the rules of a subject that has none.
func (s *Service) AddAcl(ctx context.Context, r api.Acl) (api.Change, error) {
	return s.EditAcl(ctx, api.AclEdit{Subject: r.Subject, After: r.Rules})
}

func (s *Service) aclWarnings(a auth.ACL) []error {
	if len(a.Rules) == 0 {
		return nil
	}
	ofSubject := storedSubjectWarnings(s.Store.Policy(), a.Subject, s.ExternalLogins())
	policy, a := withinTenant(s.Store.Policy(), a)
	return slices.Concat(ofSubject, ACLWarnings(a), joinWarnings(policy, a))
}

// managedWarnings warns if a, which is not stored yet, would change rules that an applied file manages.
func (s *Service) managedWarnings(a auth.ACL) []error {
	object := ACLKind.Object(a.Subject)
	now := s.Store.ObjectsFor(object)
	if current, _ := now.Policy.ACL(a.Subject); now.Owners[object] == "" || slices.Equal(current.Rules, a.Rules) {
		return nil
	}
	return []error{fault.RulesManaged.New()}
}

// withinTenant returns the view of p for the tenant of a stored ACL, and the ACL as that view has it.
func withinTenant(p *auth.Policy, a auth.ACL) (*auth.Policy, auth.ACL) {
	tenant, subject := tenancy.SplitSubject(a.Subject)
	return p.Within(tenant), auth.ACL{Subject: subject, Rules: a.Rules}
}

func (s *Service) subjectWarnings(subject string) []error {
	return subjectWarnings(s.Store.Policy(), subject, s.ExternalLogins())
}

// ListAcls returns the rules of all subjects.
func (s *Service) ListAcls(context.Context) (out []api.Acl, _ error) {
	for _, a := range s.Store.ACLs() {
		out = append(out, api.Acl{Subject: a.Subject, Rules: ruleTexts(a.Rules)})
	}
	return out, nil
}

// ExplainAcl reports whether the ACLs allow a client an action on a topic, and which rule decides.
func (s *Service) ExplainAcl(ctx context.Context, q api.AclQuestion) (api.AclAnswer, error) {
	action, err := auth.ParseAction(q.Action)
	if err != nil {
		return api.AclAnswer{}, fault.As(fault.Invalid, err)
	}
	policy := s.policyOfUser(ctx, q.User)
	s.translateQueue(&q)
	answer := explainAccess(policy, q, action)
	if q.User != "" {
		for _, warning := range subjectWarnings(policy, auth.UserSubject(q.User), s.ExternalLogins()) {
			answer.Warning, answer.WarningCode = warning.Error(), fault.CodedOf(warning)
		}
		if u, known := policy.User(q.User); s.Config().Auth.Sources.HTTP.PerConnection && (!known || u.Source == auth.FromHTTP) {
			warning := fault.AccessAnswerMissing.New()
			answer.Warning, answer.WarningCode = warning.Error(), fault.CodedOf(warning)
		}
	}
	return answer, nil
}

// checkACLEdit returns the new rules of an edit, if the subject has the expected ones now.
func checkACLEdit(e api.AclEdit, current []*logpb.Rule) (auth.ACL, error) {
	a, err := api.Acl{Subject: e.Subject, Rules: e.After}.Parse()
	switch {
	case err != nil:
		return a, fault.As(fault.Invalid, err)
	case len(e.Before) == 0 && len(e.After) == 0:
		return a, fault.RulesMissing.New()
	case len(e.Before) == 0 && len(current) > 0:
		return a, fault.ACLExists.New(a.Subject)
	case !slices.Equal(e.Before, ruleTexts(current)):
		return a, fault.EditConflict.New(fsm.KindACL, a.Subject)
	}
	return a, nil
}

// EditAcl replaces the rules of a subject, unless they differ from the expected ones.
func (s *Service) EditAcl(ctx context.Context, e api.AclEdit) (api.Change, error) {
	var a auth.ACL
	var managed []error
	object := ACLKind.Object(e.Subject)
	change, err := s.Changes.Edit(ctx, object, func(now fsm.Objects) (_ *logpb.Item, err error) {
		a, err = checkACLEdit(e, now.ACLs[e.Subject].GetRules())
		managed = s.managedWarnings(a)
		return ACLItem(a), err
	})
	change.Warn(append(s.aclWarnings(a), managed...)...)
	return change, err
}

// PreviewAcl is a dry run of EditAcl: it reports which devices, connected or not, would lose access.
func (s *Service) PreviewAcl(ctx context.Context, e api.AclEdit) (api.AclPreview, error) {
	if err := s.aclTestSlot.Acquire(ctx, 1); err != nil {
		return api.AclPreview{}, err
	}
	defer s.aclTestSlot.Release(1)
	object := ACLKind.Object(e.Subject)
	now := s.Store.ObjectsFor(object)
	a, err := checkACLEdit(e, now.ACLs[e.Subject].GetRules())
	if err != nil {
		return api.AclPreview{}, err
	}
	item := ACLItem(a)
	change := &logpb.ObjectChange{Kind: fsm.KindACL, Name: a.Subject, Items: []*logpb.Item{item}}
	losses, unasked := s.PreviewLosses(ctx, &logpb.Apply{Changes: []*logpb.ObjectChange{change}})
	policy, a := withinTenant(now.Policy, a)
	preview := api.AclPreview{
		After: ruleTexts(item.GetAclPut().Rules), Users: countUsersOfSubject(policy, a.Subject),
		Owner: now.Owners[object], Losses: sortAndLimitLosses(losses.First), Affected: losses.Count, Unasked: unasked,
	}
	preview.Warn(append(ACLWarnings(a), joinWarnings(policy.WithACL(a), a)...)...)
	return preview, nil
}

const (
	maxPreviewLosses = 100
	maxPreviewBytes  = 256 << 10
)

func sortAndLimitLosses(all []api.AccessLoss) []api.AccessLoss {
	slices.SortFunc(all, func(a, b api.AccessLoss) int { return natural.Compare(a.Client, b.Client) })
	size := 0
	for i, loss := range all {
		text, _ := json.Marshal(loss) // strings cannot fail
		if size += len(text); i == maxPreviewLosses || size > maxPreviewBytes {
			return all[:i]
		}
	}
	return all
}

func countUsersOfSubject(p *auth.Policy, subject string) (n int) {
	role, ofRole := strings.CutPrefix(subject, auth.RoleSubject(""))
	name, ofUser := strings.CutPrefix(subject, auth.UserSubject(""))
	roles := p.Roles()
	for u := range p.EachUser {
		if subject == auth.Everyone || ofUser && u.Name == name || ofRole && roles.Has(u, role) {
			n++
		}
	}
	return n
}
