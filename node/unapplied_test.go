package node

import (
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/api"
)

func TestChangedConfigurationIsNoticed(t *testing.T) {
	ports := section("listeners", "[{kind: tls, address: '"+free(t)+"'}]")
	n, f := run(t, ports)
	expect := func(want string) {
		t.Helper()
		n.reload.checkFile(t.Context())
		n.reload.checkFile(t.Context())
		s, err := n.operator.Status(t.Context())
		i := slices.IndexFunc(s.Alarms, func(a api.Alarm) bool { return a.Kind == "config_changed" })
		if err != nil || (i < 0) != (want == "") || i >= 0 && !strings.Contains(s.Alarms[i].Text, want) {
			t.Errorf("alarms %+v, %v; want %q", s.Alarms, err, want)
		}
	}
	expect("")
	f.write(t, ports, section("drain.delay", "7s"))
	expect("run mqcluster config apply or restart the node to apply drain.delay")
	if _, err := n.ApplyConfig(t.Context(), api.ConfigRequest{}); err != nil {
		t.Fatal(err)
	}
	expect("")
	f.write(t, ports, section("raft.lease", "7s"))
	expect(": restart the node to apply raft.lease, drain.delay")
	f.write(t, ports, "no: such")
	expect("not valid")
}

func TestOvertakenComparisonIsDiscarded(t *testing.T) {
	var d configDrift
	find := func(difference string) { d.update(func() string { return difference }) }
	d.update(func() string { find("new"); return "old" })
	if find("new"); d.describe() != "new" {
		t.Errorf("after two comparisons with the new file, the difference is %q", d.describe())
	}
	d.update(func() string { d.reset(); return "new" })
	if find("new"); d.describe() != "" {
		t.Error("a comparison from before the configuration was applied counts as the first of two")
	}
}
