package installer

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/escape"
	"github.com/mqcluster/mqcluster/internal/textfile"
	"github.com/mqcluster/mqcluster/ops/kinds"
	"github.com/mqcluster/mqcluster/ops/manifest"
)

// applyFileKey is also the name of that file's copy, and the owner of its objects unless it names one.
const applyFileKey = "apply.file"

// applyFile is the operator's file of users, ACLs, settings and connectors.
type applyFile struct {
	text     []byte
	hasOwner bool
	// copied and onHost are the relative and the absolute paths that it names.
	copied, onHost []string
	// usesEnvironment is set if it has secrets that only the node can read.
	usesEnvironment bool
}

// readApplyFile parses the copy of apply.file in requestDir. It returns nil if there is none.
func (s *site) readApplyFile() (*applyFile, error) {
	path := filepath.Join(requestDir, filesDir, applyFileKey)
	if !exists(path) {
		return nil, nil
	}
	text, err := textfile.Read(path, manifest.MaxFile)
	if err != nil {
		return nil, err
	}
	return parseApplyFile(s.files[applyFileKey], text)
}

// parseApplyFile finds the files that an apply file names. name is for errors.
func parseApplyFile(name string, text []byte) (*applyFile, error) {
	a := &applyFile{text: text}
	parsed, errs := kinds.Parse(text, func(reference string) (string, error) {
		switch path, isFile := strings.CutPrefix(reference, "file:"); {
		case !isFile:
			a.usesEnvironment = true
		case filepath.IsAbs(path):
			a.onHost = append(a.onHost, path)
		case filepath.IsLocal(path):
			a.copied = append(a.copied, path)
		default:
			return "", fmt.Errorf("%s cannot be copied to the hosts: move it below the directory of %s, or give its absolute path on the hosts", path, name)
		}
		return manifest.CheckOnly(reference)
	})
	if errs != nil {
		return nil, joinFileErrors(name, errs)
	}
	a.hasOwner = parsed.Owner != ""
	return a, nil
}

func joinFileErrors(name string, errs []api.FileError) (all error) {
	for _, e := range errs {
		all = errors.Join(all, errors.New(e.In(name)))
	}
	return all
}

// transferName is the name in requestDir of a file that apply.file names. Unlike its path, it is safe in a shell.
func transferName(path string) string {
	return fmt.Sprintf("%s+%x", applyFileKey, sha256.Sum256([]byte(path)))
}

// request returns what the leader will apply, or the mistakes in the secrets.
func (a *applyFile) request() (api.ApplyRequest, error) {
	q := api.ApplyRequest{Text: string(a.text), Secrets: map[string]string{}, Prune: true}
	local := manifest.LocalResolver{Dir: filepath.Join(requestDir, filesDir), Getenv: os.LookupEnv}
	_, errs := kinds.Parse(a.text, func(reference string) (string, error) {
		path, isFile := strings.CutPrefix(reference, "file:")
		if !isFile {
			return manifest.CheckOnly(reference)
		}
		if !filepath.IsAbs(path) {
			path = transferName(path)
		}
		secret, err := local.Resolve("file:" + path)
		q.Secrets[reference] = secret
		return secret, err
	})
	if errs != nil || a.hasOwner {
		return q, joinFileErrors(applyFileKey, errs)
	}
	var document yaml.Node
	if err := yaml.Unmarshal(a.text, &document); err != nil {
		return q, err
	}
	root := document.Content[0]
	root.Content = append(root.Content, manifest.TextNode("owner", 0), manifest.TextNode(applyFileKey, 0))
	text, err := yaml.Marshal(root)
	q.Text = string(text)
	return q, err
}

// applyPlan is the node's dry run of apply.file.
type applyPlan struct {
	api.ApplyResult
	differences []api.ObjectChange
	losses      []api.AccessLoss // of the first few of the affected clients
}

// lockouts reports the clients that lose access through a shared rule, a setting or a removal, which a mistyped name also
// causes. A new password or new rules for one user are taken as intended.
func (p *applyPlan) lockouts() []string {
	named := map[string]bool{}
	for _, d := range p.differences {
		if user, isUser := strings.CutPrefix(d.Name, "user:"); d.Action != api.ActionRemove && (d.Kind == "user" || d.Kind == "acl" && isUser) {
			named[user] = true
		}
	}
	i := slices.IndexFunc(p.losses, func(l api.AccessLoss) bool { return !named[l.User] })
	if i < 0 {
		return nil
	}
	l := p.losses[i]
	what := cmp.Or(l.Disconnected, strings.Join(slices.Concat(l.Publish, l.Subscribe), ", "))
	return []string{fmt.Sprintf("%d clients lose access through %s, such as %q: %s", p.Affected, applyFileKey, l.Client, escape.Line(what))}
}

// planApplyFile asks the node what the file would change in the cluster.
func (h *host) planApplyFile(ctx context.Context, q api.ApplyRequest) (result applyPlan, err error) {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	var mistakes []string
	errComplete := errors.New("the result has arrived")
	err = h.client.PlanApply(ctx, q, func(e api.ApplyEvent) error {
		for _, mistake := range e.Errors {
			mistakes = append(mistakes, mistake.Message) // Its line is not that of the operator's file.
		}
		result.differences, result.losses = append(result.differences, e.Differences...), append(result.losses, e.Losses...)
		if e.Result != nil {
			result.ApplyResult = *e.Result
			return errComplete
		}
		return nil
	})
	if errors.Is(err, errComplete) {
		return result, nil
	}
	if len(mistakes) > 0 {
		err = permanent{fmt.Errorf("the cluster cannot apply %s: %s", h.files[applyFileKey], strings.Join(mistakes, "; "))}
	}
	return result, err
}

// inspectApplyFile checks a changed apply.file. The node also compares it with the cluster, unless it runs another
// program than that of the package, which may not understand the file.
func (h *host) inspectApplyFile(ctx context.Context, a *applyFile, f *facts) {
	q, err := a.request()
	f.AwaitsApplyFile = !a.usesEnvironment
	if err == nil && f.AwaitsApplyFile && f.RunsPackage && f.Status.Quorum {
		var result applyPlan
		result, err = h.planApplyFile(ctx, q)
		f.Changes = append(f.Changes, fmt.Sprintf("the objects of %s: %s; %d clients are known to lose access", applyFileKey, result.Summary(), result.Affected))
		f.Lockouts = append(f.Lockouts, result.lockouts()...)
	}
	f.addProblem(err)
}

// awaitApplyFile waits until the leader has applied apply.file, which it does in the background.
func (h *host) awaitApplyFile(ctx context.Context, w *wanted) error {
	q, err := w.applyFile.request()
	if err != nil {
		return err
	}
	return await(ctx, h.progress, readyTimeout, func() error {
		result, err := h.planApplyFile(ctx, q)
		if err != nil || result.Added+result.Changed+result.Removed == 0 {
			return err
		}
		if err := h.checkAlarms(ctx, outsideAlarms); err != nil {
			return permanent{err}
		}
		return fmt.Errorf("the leader has not applied %s yet", applyFileKey)
	})
}
