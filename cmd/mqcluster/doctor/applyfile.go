package doctor

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/mqcluster/mqcluster/internal/textfile"
	"github.com/mqcluster/mqcluster/ops/kinds"
	"github.com/mqcluster/mqcluster/ops/manifest"
)

// checkApplyFile validates this node's copy of apply.file, which the node parses only as the leader.
func (f *findings) checkApplyFile(path string) {
	const check = "apply.file"
	if path == "" {
		return
	}
	text, err := textfile.Read(path, manifest.MaxFile)
	if err != nil {
		f.fail(check, err.Error(), "create the file, or run this command as the user that runs the node")
		return
	}
	unset := false
	local := &manifest.LocalResolver{Dir: filepath.Dir(path), Getenv: func(name string) (string, bool) {
		value, set := os.LookupEnv(name)
		unset = unset || !set
		return value, set
	}}
	_, errs := kinds.Parse(text, local.Resolve)
	if errs == nil {
		f.ok(check, "%s is valid", path)
		return
	}
	found := errs[0].In(path)
	if len(errs) > 1 {
		found += fmt.Sprintf(" (and %d more)", len(errs)-1)
	}
	if unset { // the node may have variables that this command lacks
		f.warn(check, found, "run this command with the node's environment variables to check the file fully")
		return
	}
	f.fail(check, found, "correct the file, or this node cannot apply it as the leader; mqcluster apply -f FILE --dry-run lists all errors")
}
