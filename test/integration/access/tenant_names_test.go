//go:build linux

package access

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

func TestRemovedDeviceReturnsOnlyByUserAdd(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s, n := harness.NewAPISite(t)
		ctx, park := inprocess.Context(t), n.AdminOf("")
		n.CLI("tenant", "set", "acme", "--yes")
		n.PutUser("", "m1")
		n.CLI("tenant", "move", "acme", "--user", "m1", "--yes")
		s.Succeeds(n.AdminOf("acme").RemoveUser(ctx, "m1"))
		const refusal = "belongs to tenant acme"
		skipsRemoved := func(total string, args ...string) {
			t.Helper()
			out, err := harness.CommandBoth(t, append([]string{"user", "import", "--data-dir", n.Dir}, args...)...)
			s.Must(err)
			if harness.Says(t, out, refusal, "user add", total); strings.Contains(out, "already exists") {
				t.Errorf("the wrong reason is given: %s", out)
			}
		}

		sheet := s.File("devices.csv", "name,password\nm1,a long password\nm2,a long password\n")
		skipsRemoved("1 users would be added", sheet, "--dry-run")
		skipsRemoved("1 users added", sheet)
		dir := filepath.Join(t.TempDir(), "secrets")
		skipsRemoved("1 certificates issued", s.File("more.csv", "name,password\nm1,a long password\nm3,\n"),
			"--existing", "update", "--generate-passwords", "--generate-certs", "--dir", dir)
		if _, err := os.Stat(filepath.Join(dir, "m1.pem")); err == nil {
			t.Error("the removed device has got a certificate")
		}

		for _, operation := range []api.Watch[api.SheetRequest, api.SheetEvent]{park.PlanSheet, park.ImportSheet} {
			var events []api.SheetEvent
			// The end of a stream is an error for the client, so the last event tells the result.
			_ = operation(ctx, api.SheetRequest{File: []byte("name,roles\nm1,\nm4,\n"), Passwords: true, Certs: true}, func(e api.SheetEvent) error {
				events = append(events, e)
				return nil
			})
			harness.Says(t, harness.AsJSON(events), "tenant_owns_name", refusal)
			if r := events[len(events)-1].Result; r.Added != 1 || r.Skipped != 1 || r.Passwords != 1 || r.Certificates != 1 {
				t.Errorf("the result of the sheet is %+v", r)
			}
		}

		migrated, err := park.Import(ctx, api.ImportBatch{Users: []api.ImportUser{{Name: "m1"}, {Name: "m5"}}, DryRun: true})
		s.Must(err)
		if u := migrated.Users; u[0].State != api.ImportFailed || !strings.Contains(u[0].Why, refusal) || u[1].State != api.ImportNew {
			t.Errorf("the outcomes of a migration are %+v", u)
		}
		n.RefusesCLI([]string{"apply", "-f", s.File("users.yaml", "users: {m1: {}}"), "--dry-run"}, refusal)
		_, err = park.PutUser(ctx, api.UserSet{Name: "m1", Generate: true})
		harness.Says(t, harness.AsJSON(err), "tenant_owns_name")

		s.Succeeds(park.AddUser(ctx, api.UserAdd{Name: "m1"})) // This fails if anything above has created the user.
	})
}
