package apply

import (
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// No publish is acknowledged while a Raft log entry is replicated and applied, so entries are kept small.
const (
	// stepChanges is how many changes make an entry of about 1 MiB.
	stepChanges = 5000
	// maxStepBytes limits changes that cannot be split. It is about 50,000 users with password hashes.
	maxStepBytes = 10 << 20
)

// splitIntoSteps splits changes into steps of about size changes, one Raft log entry each. After each step,
// every user has its old password and permissions, its new ones, or no access.
//
// A user and its own rules change together, and affect nobody else. All other changes form one central step.
// If that changes shared rules, the users go with it, because new roles with old rules, or an old password
// with new rules, can allow what neither file does. Only a user that is removed before that step or added
// after it may go elsewhere, because it cannot log in while the shared rules are wrong for it. That does
// not hold with externalLogins, that is, if a name can log in without a stored user.
func splitIntoSteps(changes []*logpb.ObjectChange, size int, externalLogins bool) [][]*logpb.ObjectChange {
	if len(changes) <= size {
		return [][]*logpb.ObjectChange{changes}
	}
	var central []*logpb.ObjectChange
	var names []string
	units, shared := map[string][]*logpb.ObjectChange{}, false
	for _, c := range changes {
		name, own := c.Name, c.Kind == fsm.KindUser
		if c.Kind == fsm.KindACL {
			_, subject := tenancy.SplitSubject(c.Name)
			name, own = strings.CutPrefix(subject, auth.UserSubject(""))
			shared = shared || !own && len(c.Items) > 0
		}
		if !own {
			central = append(central, c)
			continue
		}
		if units[name] == nil {
			names = append(names, name)
		}
		units[name] = append(units[name], c)
	}
	var before, after [][]*logpb.ObjectChange
	for _, name := range names {
		switch unit := units[name]; {
		case shared && externalLogins:
			central = append(central, unit...)
		case slices.ContainsFunc(unit, removesUser):
			before = appendUnit(before, unit, size)
		case !shared || slices.ContainsFunc(unit, addsUser):
			after = appendUnit(after, unit, size)
		default:
			central = append(central, unit...)
		}
	}
	if len(central) > 0 {
		before = append(before, central)
	}
	return append(before, after...)
}

func addsUser(c *logpb.ObjectChange) bool { return c.Kind == fsm.KindUser && !c.Exists }

func removesUser(c *logpb.ObjectChange) bool {
	return len(c.Items) > 0 && c.Items[0].GetUserRemove() != nil
}

// appendUnit adds changes that belong together to the last step, or to a new one if that is full.
func appendUnit(steps [][]*logpb.ObjectChange, unit []*logpb.ObjectChange, size int) [][]*logpb.ObjectChange {
	if last := len(steps) - 1; last >= 0 && len(steps[last])+len(unit) <= size {
		steps[last] = append(steps[last], unit...)
		return steps
	}
	return append(steps, unit)
}
