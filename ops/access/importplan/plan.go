// Package importplan checks the rows of a user file against the existing users, and turns them into requests.
// mqcluster user import sends those to a node, and ImportSheet commits them on the node itself.
package importplan

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/auth/sheet"
)

// Plan is one import, or dry run, of a user file.
type Plan struct {
	Roles     *[]string // for every row; an empty list removes the roles of the users whose rows have none
	Existing  string    // api.ExistingKeep, api.ExistingUpdate or api.ExistingReplace
	Passwords bool      // Missing passwords are generated.
	// NoPassword is the fault of a new user whose row has no password. It is nil if such a user is accepted.
	NoPassword error
	DryRun     bool
	Totals     *api.UserImportResult // Send adds to it.

	Rows      []*Row
	Faults    sheet.Faults // Nothing may be imported if there are any.
	certNames sheet.CertNames
	warned    bool // Totals has the warnings of a request.
}

// Row is one user from the file. The caller of Add sets all fields but NewPassword and Outcome.
type Row struct {
	sheet.User
	Exists, HasPassword bool // These describe the stored user.
	AddOnly             bool // The row must not change a user, even one that is added in the meantime.
	// These say what is generated for the user. The caller generates a password before it sends the row.
	NewPassword, NewCert bool
	// Outcome stays empty if an error comes first. ImportUsers also omits it for updates, unless one is skipped.
	Outcome api.UserOutcome
}

// Skipped reports whether the import leaves the row out.
func (row *Row) Skipped() bool { return row.Outcome.Action == api.UserSkipped }

// Keeps reports whether the row names an existing user that the import must leave as it is.
func (p *Plan) Keeps(row *Row) bool { return row.Exists && p.Existing == api.ExistingKeep }

// Add appends a row to Rows, or the reason why it cannot be imported to Faults.
func (p *Plan) Add(row *Row) {
	if p.Roles != nil {
		row.AddRoles(*p.Roles)
	}
	if err := p.check(row); err != nil {
		clear(row.Password)
		p.Faults.Add(row.Line, err)
		return
	}
	row.NewPassword = p.Passwords && row.LacksPassword() && (!row.Exists || p.Existing == api.ExistingReplace)
	row.AddOnly = row.AddOnly || p.Existing == api.ExistingKeep || row.NewPassword && !row.Exists
	p.Rows = append(p.Rows, row)
}

func (p *Plan) check(row *Row) error {
	switch {
	case auth.ValidRoles(row.Roles) != nil:
		return errors.New("has too many roles together with those for every row")
	case !row.Exists && row.LacksPassword() && p.NoPassword != nil:
		return p.NoPassword
	case p.certNames == nil:
		p.certNames = sheet.CertNames{}
	}
	if err := p.certNames.Add(row.User); row.NewCert {
		return err
	}
	return nil
}

// HasCertOnlyUser reports whether a user gets a certificate, and will have no password.
func (p *Plan) HasCertOnlyUser() bool {
	return slices.ContainsFunc(p.Rows, func(row *Row) bool {
		return row.NewCert && row.LacksPassword() && !row.NewPassword && !row.HasPassword
	})
}

// Send imports a batch of rows and records their outcomes. It returns how many rows it has finished, even with an error.
// Rows that may only add a user go in a request of their own, which keeps existing users.
func (p *Plan) Send(ctx context.Context, batch []*Row, importUsers api.Do[api.UserImport, api.UserImportResult]) (done int, _ error) {
	for _, addOnly := range []bool{true, false} {
		rows := slices.DeleteFunc(slices.Clone(batch), func(row *Row) bool { return row.AddOnly != addOnly })
		if len(rows) == 0 {
			continue
		}
		// The rows have the roles already, but an API role has to be requested.
		request := api.UserImport{Roles: p.Roles, KeepExisting: addOnly, DryRun: p.DryRun}
		for _, row := range rows {
			request.Users = append(request.Users, api.UserEntry{
				Name: row.Name, Password: row.Password, Hash: row.Hash, NoPassword: row.LacksPassword() && !row.NewPassword,
				Roles: row.Roles, Expires: row.Expiry(), Description: row.Description,
			})
		}
		result, err := importUsers(ctx, request)
		if i, reason := api.RefusedEntry(err); reason != nil && i < len(rows) {
			err = fmt.Errorf("line %d: %w", rows[i].Line, reason)
		}
		if err != nil {
			return done, err
		}
		for i := range min(len(rows), len(result.Users)) {
			rows[i].Outcome = result.Users[i]
		}
		p.addToTotals(result)
		done += len(rows)
	}
	return done, nil
}

func (p *Plan) addToTotals(result api.UserImportResult) {
	total := p.Totals
	total.Added += result.Added
	total.Changed += result.Changed
	total.Unchanged += result.Unchanged
	total.Skipped += result.Skipped
	if !p.warned && len(result.Warnings) > 0 { // Each request would give the same one.
		p.warned = true
		total.Warnings = append(total.Warnings, result.Warnings...)
		total.WarningCodes = append(total.WarningCodes, result.WarningCodes...)
	}
	if result.Index > 0 { // The index is 0 if the request changed nothing.
		result.Warned = total.Warned
		total.Change = result.Change
	}
}

// ClearPasswords overwrites the passwords of the rows.
func (p *Plan) ClearPasswords() {
	for _, row := range p.Rows {
		clear(row.Password)
	}
}
