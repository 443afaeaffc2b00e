package access

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/auth/sheet"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

// maxImportBytes limits the size of a user file. It allows about two million users with password hashes.
const maxImportBytes = 256 << 20

type importFlags struct {
	sheet.Options
	roles            *[]string // nil without --role
	existing, dir    string
	dryRun           bool
	passwords, certs bool
	noPassword       bool
	lifetime         time.Duration
	rsaBits          int
}

func userImportCommand(r *cli.Remote) *cobra.Command {
	o := importFlags{lifetime: 365 * 24 * time.Hour}
	var roles []string
	cmd := &cobra.Command{
		Use:   "import FILE",
		Short: "Import users from a table or a password file",
		Long: `Imports users from a file, or from standard input if FILE is -. The whole file is
validated first: if any line is invalid or ambiguous, nothing is changed. It is safe to
repeat an import.

A table has a header with the columns name, password, and optionally roles, expires,
description and location, in any order. The last two together become the user's
description. Other columns are ignored. The separator can be a comma, a
semicolon or a tab. A file without a header has lines of the form NAME:PASSWORD or
NAME:HASH; empty lines and lines that begin with # are skipped.

UTF-8 and UTF-16 need no flag, and neither does GBK or GB18030 if the header has Chinese
column names. Any other file needs --encoding.

Mosquitto, VerneMQ, bcrypt and argon2id hashes are recognised automatically, and so is the
JSON data export of EMQX 4. A table from EMQX, or a JSON user list for EMQX 5, needs
--hash-algorithm, and --salt-position or --iterations. In a message about a JSON file,
"line N" means its Nth user.

A user that already exists with different settings is skipped unless you specify
--existing update. The exception is a file of NAME:PASSWORD lines that contains no hashes
from another broker: it updates existing users unless you specify --existing keep,
--no-password, --generate-passwords or --generate-certs.
With --existing update, a table needs no password column: the users keep their passwords.

Generated passwords and keys are saved in --dir before they are used, and a second
run with the same directory resumes where the first one stopped.`,
		Example: `  mqcluster user import devices.csv --dry-run
  mqcluster user import devices.csv --generate-passwords --generate-certs --dir secrets
  mqcluster user import /etc/mosquitto/passwd --role device
  mqcluster user import emqx.csv --hash-algorithm sha256 --salt-position suffix`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("role") {
				o.roles = &roles
			}
			if err := o.validate(cmd); err != nil {
				return err
			}
			return importFile(cmd, r, args[0], o)
		},
	}
	f := cmd.Flags()
	f.StringSliceVar(&roles, "role", nil, "role for every imported user, added after the roles in the table and replacing the user's current roles (repeatable)")
	f.StringVar(&o.existing, "existing", "", "how to treat existing users that differ from the file: keep or update")
	f.BoolVar(&o.dryRun, "dry-run", false, "show what would be added, changed and skipped")
	f.BoolVar(&o.passwords, "generate-passwords", false, "generate missing passwords and save them to "+passwordsFile+" in --dir")
	f.BoolVar(&o.certs, "generate-certs", false, "issue a certificate for each user and save it in --dir")
	f.BoolVar(&o.noPassword, "no-password", false, "accept rows without a password; new users then log in by certificate only")
	f.StringVar(&o.dir, "dir", "", "directory for generated passwords and certificates; created if necessary")
	f.Var(cli.DurationFlag(&o.lifetime), "cert-lifetime", "how long the certificates are valid")
	f.IntVar(&o.rsaBits, "cert-rsa", 0, "generate RSA keys of this size instead of ECDSA keys, for older devices: 2048, 3072 or 4096")
	f.StringVar(&o.Hashes.Algorithm, "hash-algorithm", "", "password hash algorithm used by EMQX: plain, md5, sha, sha256, sha512, bcrypt, or a PBKDF2 variant such as pbkdf2-sha256")
	f.StringVar(&o.Hashes.SaltPosition, "salt-position", "", "salt position used by EMQX: prefix, suffix or disable")
	f.IntVar(&o.Hashes.Iterations, "iterations", 0, "number of PBKDF2 iterations used by EMQX")
	f.StringVar(&o.Format, "format", "", "file format: table or lines (default: detected automatically)")
	f.StringVar(&o.Encoding, "encoding", "", "encoding of a file that is not Unicode, such as gbk, big5, shift_jis, euc-kr or windows-1252")
	return cmd
}

// allowEmptyPasswords derives from the flags the parser options that decide which rows may lack a password.
func (o *importFlags) allowEmptyPasswords() {
	o.PasswordOptional = o.passwords || o.certs || o.noPassword
	o.EmptyPasswordCells = o.existing == api.ExistingUpdate
}

func (o *importFlags) validate(cmd *cobra.Command) error {
	o.allowEmptyPasswords()
	switch generates := o.passwords || o.certs; {
	case o.existing != "" && o.existing != api.ExistingKeep && o.existing != api.ExistingUpdate:
		return cli.Usagef("--existing is %q: use keep or update", o.existing)
	case generates && o.dir == "":
		return cli.Usagef("generated passwords and certificates need a directory: add --dir")
	case !generates && o.dir != "":
		return cli.Usagef("--dir is only used for generated files: add --generate-passwords or --generate-certs")
	case !o.certs && (cmd.Flags().Changed("cert-lifetime") || o.rsaBits != 0):
		return cli.Usagef("--cert-lifetime and --cert-rsa need --generate-certs")
	case !slices.Contains([]int{0, 2048, 3072, 4096}, o.rsaBits):
		return cli.Usagef("--cert-rsa is %d: use 2048, 3072 or 4096", o.rsaBits)
	case o.lifetime <= 0:
		return cli.Usagef("--cert-lifetime must be positive, such as 90d")
	}
	if err := o.Validate(); err != nil {
		return cli.Usagef("%w", err)
	}
	return cli.Exclusive(cmd, false, "generate-passwords", "no-password")
}

// existingFor returns what the import does with existing users. Without --existing, only a plain
// NAME:PASSWORD file updates them, because scripts rely on that to change passwords.
func (o *importFlags) existingFor(s *sheet.Sheet) string {
	hasForeignHash := slices.ContainsFunc(s.Users, func(u sheet.User) bool { return auth.Foreign(u.Hash) })
	if s.Format != sheet.FormatLines || o.PasswordOptional || hasForeignHash {
		return cmp.Or(o.existing, api.ExistingKeep)
	}
	return cmp.Or(o.existing, api.ExistingUpdate)
}

func importFile(cmd *cobra.Command, r *cli.Remote, path string, o importFlags) error {
	s, err := readImport(r.Console, path, o.Options)
	if err != nil {
		return err
	}
	run := newImportRun(r, s, o)
	defer run.close()
	if o.dir != "" {
		if run.files, err = openImportDir(o.dir, o.dryRun); err != nil {
			return err
		}
	}
	// One client serves the whole import, and --timeout bounds each request.
	err = r.Call(cmd, func(_ context.Context, c *api.Client) error {
		defer run.progress.Clear()
		run.client = c
		return run.run(cmd.Context())
	})
	if err != nil {
		return err
	}
	return run.printResult()
}

// readImport parses a user file, or standard input for -, and prints what the parser ignored or assumed.
func readImport(a *cli.Console, path string, o sheet.Options) (*sheet.Sheet, error) {
	in := a.In
	if path != "-" {
		file, err := os.Open(path)
		if err != nil {
			return nil, fmt.Errorf("cannot read the user file: %w", err)
		}
		defer file.Close()
		in = file
	}
	data, err := io.ReadAll(io.LimitReader(in, maxImportBytes+1))
	defer clear(data)
	if err != nil {
		return nil, fmt.Errorf("cannot read the user file: %w", err)
	}
	if len(data) > maxImportBytes {
		return nil, fmt.Errorf("the user file is too large: split it into parts of at most %d MiB", maxImportBytes>>20)
	}
	s, err := sheet.Read(data, o)
	if err != nil {
		return nil, fmt.Errorf("nothing was imported:\n%w", err)
	}
	for _, note := range s.Notes {
		fmt.Fprintln(a.Err, "warning:", note)
	}
	return s, nil
}
