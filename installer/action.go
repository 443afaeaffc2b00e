// Package installer deploys a cluster on a site's own Linux hosts. It gives those hosts a floating address, with HAProxy and
// keepalived. It also makes the decisions of deploy/terraform/roots/servers, whose script only carries files and answers
// between the hosts; see docs/adr/0025-own-servers.md.
package installer

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/escape"
)

// Protocol numbers the interface between apply.sh and this package, so that a module and a package of different
// releases refuse each other if it has changed.
const Protocol = "1"

// Action is what apply.sh asks of one host.
type Action struct {
	Host, Name, Argument string
	Level                uint32 // the feature level of this program
	In                   io.Reader
	// Out receives the answer, and Err the progress. RawOut is Out without any escaping or redaction.
	Out, RawOut, Err io.Writer
}

// Run carries out the action with the variables that apply.sh has copied to this host.
func (a *Action) Run(ctx context.Context) error {
	text, err := os.ReadFile(requestDir + "/site.json")
	if err != nil {
		return err
	}
	s, err := parseSite(text)
	if err != nil {
		return fmt.Errorf("nothing was changed, because the variables are invalid:\n%w", err)
	}
	h := &host{site: s, name: a.Host, client: api.NewClient(adminSocket), progress: prefixWriter{a.Err, a.Host + ": "}}
	return h.do(ctx, a)
}

// prefixWriter puts the name of the host before each write, which is a line.
type prefixWriter struct {
	io.Writer
	prefix string
}

func (w prefixWriter) Write(line []byte) (int, error) {
	_, err := w.Writer.Write(append([]byte(w.prefix), line...))
	return len(line), err
}

func (h *host) do(ctx context.Context, a *Action) error {
	switch a.Name {
	case "files":
		applied, err := h.readApplyFile()
		printPairs(a.Out, h.transfers(applied))
		return err
	case "inspect":
		return json.NewEncoder(a.Out).Encode(h.inspect(ctx))
	case "former", "plan", "verify":
		s, err := readSurvey(h.site, a.Level, a.In)
		if err != nil {
			return err
		}
		return s.answer(a)
	case "invite":
		return h.invite(ctx, a.Argument, a.RawOut)
	case "retire":
		return h.retire(ctx)
	case "forget":
		return h.forget(ctx, a.Argument)
	case "check_alarms":
		return h.checkAlarms(ctx, strings.Split(a.Argument, ","))
	case "balance":
		h.balance(ctx)
		return nil
	case "ca":
		certs, err := run(ctx, installedProgram, "cert", "ca")
		fmt.Fprintln(a.Out, certs)
		return err
	}
	perform := map[string]func(context.Context, *wanted) error{
		"create": h.create, "start": h.start, "update": h.update, "backup": h.backUp, "endpoint": h.configureEndpoint,
		"check_apply_file": h.awaitApplyFile,
		"connect":          func(ctx context.Context, w *wanted) error { return h.connect(ctx, w, strings.Split(a.Argument, ",")) },
		"join":             func(ctx context.Context, w *wanted) error { return h.join(ctx, w, a.In) },
	}[a.Name]
	if perform == nil {
		return fmt.Errorf("there is no action %q", a.Name)
	}
	w, err := h.wanted()
	if err != nil {
		return err
	}
	return perform(ctx, w)
}

func printPairs(out io.Writer, pairs map[string]string) {
	for _, key := range slices.Sorted(maps.Keys(pairs)) {
		fmt.Fprintln(out, key, pairs[key])
	}
}

// readSurvey reads a sequence of reports. A host that could not be reached has none.
func readSurvey(s *site, level uint32, in io.Reader) (*survey, error) {
	text, err := io.ReadAll(in)
	if err != nil {
		return nil, err
	}
	all := &survey{site: s, level: level, reports: map[string]report{}}
	for decoder := json.NewDecoder(bytes.NewReader(text)); decoder.More(); {
		var r report
		if err := decoder.Decode(&r); err != nil {
			return nil, fmt.Errorf("a host's report is garbled, perhaps by output of its login scripts: %w", err)
		}
		all.reports[r.Host] = r
	}
	return all, nil
}

// answer prints the former hosts, the plan, or the result of the verification.
func (s *survey) answer(a *Action) error {
	switch a.Name {
	case "former":
		printPairs(a.Out, s.formerHosts())
	case "plan":
		s.printChanges(a.Err)
		steps, err := s.plan()
		for _, one := range steps {
			fmt.Fprintln(a.Out, one)
		}
		return err
	case "verify":
		holder, err := s.verify()
		if err != nil {
			return fmt.Errorf("the hosts are not as wanted:\n%w", err)
		}
		cluster := s.cluster()
		for _, alarm := range cluster.Alarms {
			fmt.Fprintf(a.Err, "alarm %s: %s\n", alarm.Kind, escape.Line(alarm.Text))
		}
		fmt.Fprintf(a.Err, "the nodes %s are ready and run version %s\n", strings.Join(s.reached(), ", "), cluster.Version)
		for _, name := range s.unreached() {
			fmt.Fprintf(a.Err, "warning: host %s is down and keeps its old files and secrets: run terraform apply again as soon as it returns\n", name)
		}
		if holder != "" {
			fmt.Fprintf(a.Err, "host %s holds %s, and a TLS connection through it works\n", holder, s.Address)
		}
	}
	return nil
}
