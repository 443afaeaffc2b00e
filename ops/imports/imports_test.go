package imports

import (
	"testing"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/bootstrap"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// TestUntouched: an import replaces the rules that Init wrote, and none that somebody chose.
func TestUntouched(t *testing.T) {
	def := bootstrap.DefaultRules()
	change := func(subject string, before []auth.Rule) *logpb.AclVersion {
		return &logpb.AclVersion{Changes: []*logpb.AclChange{{Subject: subject, Before: fsm.RuleRecords(before)}}}
	}
	for _, tt := range []struct {
		name     string
		acl      auth.ACL
		versions []*logpb.AclVersion
		want     bool
	}{
		{"as Init leaves it", auth.ACL{Subject: "*", Rules: def}, nil, true},
		{"others were changed", auth.ACL{Subject: "*", Rules: def}, []*logpb.AclVersion{change("user:a", def)}, true},
		{"changed and set back", auth.ACL{Subject: "*", Rules: def}, []*logpb.AclVersion{change("*", def)}, false},
		{"changed", auth.ACL{Subject: "*", Rules: append(bootstrap.DefaultRules(), def...)}, nil, false},
		{"another subject", auth.ACL{Subject: "anonymous", Rules: def}, nil, false},
	} {
		if got := isUneditedDefault(tt.acl, tt.versions); got != tt.want {
			t.Errorf("%s: %v", tt.name, got)
		}
	}
}
