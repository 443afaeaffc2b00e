package declare

import (
	"context"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/ops/kinds"
	"github.com/mqcluster/mqcluster/ops/manifest"
)

const applyHelp = `Makes the cluster's settings, ACLs, users, connectors, histories, tenants and share
strategies match a YAML file. An invalid file changes nothing, and its errors are reported
by line. If the cluster already matches, nothing is written. An interrupted apply is safe
to repeat.
mqcluster export prints a file to start from. For example:

  owner: plant
  settings:
    queue.max_age: 7d
  acls:
    role:sensors:
      - allow publish sensors/%c/#
  users:
    dev1:
      password_file: secrets/dev1
      roles: [sensors]
      limits: {message_rate: 50}

Secrets are given by reference, such as password_file or password_env, and are read on
this machine, relative to the file. A user without one keeps its password.

--prune removes the objects that a file with the same owner created and that this file
no longer lists. It leaves everything else alone, including the objects of a section
that the file does not have. Give each file its own owner.

--check validates the file without a cluster, a configuration or its secrets.

--dry-run also names the objects that are not in the file but concern it, such as rules
that were added by hand for one of its users. With --exit-code, the exit code is 3 if
there is such an object or any difference.

--timeout limits the time without progress, not the whole command.`

// applyRun holds the flags and the report of one run of mqcluster apply.
type applyRun struct {
	*cli.Remote
	file     string
	dryRun   bool
	exitCode bool
	request  api.ApplyRequest
	report   report
}

func ApplyCommand(a *cli.Console) *cobra.Command {
	var schema, check bool
	cmd := &cobra.Command{
		Use:   "apply -f FILE",
		Short: "Make users, ACLs, settings, connectors and histories match a file",
		Long:  applyHelp,
		Example: `  mqcluster apply -f cluster.yaml --check
  mqcluster apply -f cluster.yaml --dry-run
  mqcluster apply -f cluster.yaml --prune
  mqcluster apply --schema > apply.schema.json`,
	}
	run, flags := &applyRun{Remote: a.RemoteFlags(cmd)}, cmd.Flags()
	flags.VarP(singleFileFlag{&run.file}, "file", "f", "file to apply, or - for standard input")
	flags.BoolVar(&run.dryRun, "dry-run", false, "show the changes and the devices that would lose access, and change nothing")
	flags.BoolVar(&run.exitCode, "exit-code", false, "with --dry-run, exit with 3 if the cluster has drifted from the file")
	flags.BoolVar(&check, "check", false, "only validate the file, without a cluster or its secrets")
	flags.BoolVar(&run.request.Prune, "prune", false, "remove the objects of the file's owner that the file no longer lists")
	flags.BoolVar(&run.request.Adopt, "adopt", false, "take over the listed objects that were created by hand or belong to another owner")
	flags.BoolVar(&run.request.Force, "force", false, "allow pruning most or all objects of the owner, and changes that discard the messages of a connector or history")
	flags.BoolVar(&schema, "schema", false, "print the JSON Schema of the file, for editors")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		switch {
		case schema && run.file != "":
			return cli.Usagef("--schema and --file are mutually exclusive: use only one of them")
		case schema:
			text, err := kinds.Schema()
			fmt.Fprint(a.Out, string(text))
			return err
		case run.file == "":
			return cli.Usagef("no file was given: use -f FILE, or -f - for standard input")
		case check && run.dryRun:
			return cli.Usagef("--check and --dry-run are mutually exclusive: use only one of them")
		case run.exitCode && !run.dryRun:
			return cli.Usagef("--exit-code requires --dry-run")
		case check:
			return run.checkOffline(cmd.Context())
		}
		err := run.loadRequest()
		if err == nil {
			err = run.sendRequest(cmd)
		}
		return run.printReport(err)
	}
	return cmd
}

// singleFileFlag is a flag that refuses a second value, which would otherwise replace the first: with
// --prune, that would remove the objects of the first file.
type singleFileFlag struct{ value *string }

func (o singleFileFlag) String() string { return *o.value }
func (o singleFileFlag) Type() string   { return "file" }

func (o singleFileFlag) Set(text string) error {
	if *o.value != "" {
		return errors.New("only one file can be applied at a time")
	}
	*o.value = text
	return nil
}

func (a *applyRun) checkOffline(ctx context.Context) error {
	text, err := a.ReadText(a.file, manifest.MaxFile)
	if err != nil {
		return err
	}
	errs := append([]api.FileError{}, kinds.Check(ctx, text)...)
	err = a.Show(map[string]any{"valid": len(errs) == 0, "errors": errs}, nil, func() {
		if a.printErrors(errs); len(errs) == 0 {
			fmt.Fprintln(a.Out, "the file is valid; its secrets and the cluster were not checked")
		}
	})
	if len(errs) > 0 {
		return errors.New("the file is invalid")
	}
	return err
}

// loadRequest validates the file and reads its secrets into a.request. A node reads no file for a caller.
func (a *applyRun) loadRequest() error {
	text, err := a.ReadText(a.file, manifest.MaxFile)
	if err != nil {
		return err
	}
	local := &manifest.LocalResolver{Dir: filepath.Dir(a.file), Getenv: func(name string) (string, bool) {
		for _, variable := range slices.Backward(a.Env) {
			if value, is := strings.CutPrefix(variable, name+"="); is {
				return value, true
			}
		}
		return "", false
	}}
	if _, a.report.Errors = kinds.Parse(text, local.Resolve); a.report.Errors != nil {
		return errors.New("the file was rejected, and nothing was changed")
	}
	a.request.Text, a.request.Secrets = string(text), local.Secrets
	return nil
}

// errDone ends the stream of events.
var errDone = errors.New("done")

// progressLineInterval is how often progress is printed as a permanent line, for the log of a CI job.
const progressLineInterval = 10 * time.Second

func (a *applyRun) sendRequest(cmd *cobra.Command) error {
	timeout := a.Timeout
	a.Timeout = math.MaxInt64
	progress, lineAt := cli.NewProgress(a.Err), time.Now().Add(progressLineInterval)
	defer progress.Clear()
	return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		silent := time.AfterFunc(timeout, func() { cancel(errors.New("the node did not respond in time (see --timeout)")) })
		defer silent.Stop()
		do := c.Apply
		if a.dryRun {
			do = c.PlanApply
		}
		begun := false
		err := do(ctx, a.request, func(e api.ApplyEvent) error {
			begun = true
			silent.Reset(timeout)
			if e.Progress != "" && time.Now().After(lineAt) {
				progress.Clear()
				fmt.Fprintln(a.Err, cli.Printable(e.Progress))
				lineAt = time.Now().Add(progressLineInterval)
			} else if e.Progress != "" {
				progress.Update("%s", e.Progress)
			}
			return a.report.addEvent(e)
		})
		switch {
		case errors.Is(err, errDone):
			return nil
		case err == nil:
			return interruptedError(context.Cause(ctx), a.dryRun)
		case begun && fault.KindOf(err) == "": // the connection broke
			return interruptedError(err, a.dryRun)
		}
		return err
	})
}

// interruptedError is the error for events that end without a result. A large file is committed in steps.
func interruptedError(cause error, dryRun bool) error {
	if dryRun {
		return fmt.Errorf("%w; the dry run did not finish, and nothing was changed", cause)
	}
	return fmt.Errorf("%w; the file may be partly applied: run the command again to finish", cause)
}
