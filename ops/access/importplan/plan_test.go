package importplan

import (
	"context"
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth/sheet"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// The second request of a batch fails. The first one still counts, and the error names the line in the file.
func TestSendKeepsGeneratedPasswordsApartFromUpdates(t *testing.T) {
	p := Plan{Existing: api.ExistingUpdate, Passwords: true, Totals: new(api.UserImportResult)}
	p.Add(&Row{User: sheet.User{Line: 2, Name: "new"}})
	p.Add(&Row{User: sheet.User{Line: 5, Name: "old"}, Exists: true})
	var sent []string
	done, err := p.Send(t.Context(), p.Rows, func(_ context.Context, r api.UserImport) (api.UserImportResult, error) {
		for _, e := range r.Users {
			sent = append(sent, fmt.Sprintf("%s keep=%v no_password=%v", e.Name, r.KeepExisting, e.NoPassword))
		}
		if !r.KeepExisting {
			return api.UserImportResult{}, api.RefuseEntry(0, fault.PasswordTooShort.New(12))
		}
		return api.UserImportResult{Added: 1, Users: []api.UserOutcome{{Name: "new", Action: api.UserAdded}}}, nil
	})
	if diff := cmp.Diff([]string{"new keep=true no_password=false", "old keep=false no_password=true"}, sent); diff != "" {
		t.Error(diff)
	}
	if want := fmt.Sprint("line 5: ", fault.PasswordTooShort.New(12)); err == nil || err.Error() != want {
		t.Errorf("%v, want %q", err, want)
	}
	if done != 1 || p.Totals.Added != 1 || p.Rows[0].Outcome.Action != api.UserAdded || p.Rows[1].Outcome.Action != "" {
		t.Errorf("%d rows are done: %+v, %+v, %+v", done, p.Totals, p.Rows[0], p.Rows[1])
	}
}

func TestTotalsHaveOneWarningAndTheLastChange(t *testing.T) {
	p := Plan{Totals: new(api.UserImportResult)}
	for _, index := range []uint64{7, 9, 0} {
		result := api.UserImportResult{Change: api.Change{Index: index, NotApplied: []string{fmt.Sprint("node", index)}}, Changed: 1}
		result.Warn(fault.PasswordWeak.New())
		p.addToTotals(result)
	}
	want := &api.UserImportResult{Change: api.Change{Index: 9, NotApplied: []string{"node9"}}, Changed: 3}
	want.Warn(fault.PasswordWeak.New())
	if diff := cmp.Diff(want, p.Totals); diff != "" {
		t.Error(diff)
	}
}
