package installer

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/api"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// These belong to the package.
const (
	installedProgram = "/usr/bin/mqcluster"
	configDir        = "/etc/mqcluster"
	dataDir          = "/var/lib/mqcluster"
	adminSocket      = dataDir + "/admin.sock"
	nodeUnit         = "mqcluster.service"
	nodeUser         = "mqcluster"
)

// host.sh fills these directories.
const (
	// packageDir has the package, as package.deb or package.rpm, and its files below root.
	packageDir    = "/var/cache/mqcluster/package"
	packedProgram = packageDir + "/root" + installedProgram
	// requestDir has site.json, and the operator's files below filesDir.
	requestDir = "/run/mqcluster-deploy"
)

const (
	// passphraseFile encrypts the CA key, so that a copy of the data directory does not reveal it.
	passphraseFile = configDir + "/ca.passphrase"
	copiesDir      = configDir + "/" + filesDir
	dropInFile     = "/etc/systemd/system/" + nodeUnit + ".d/terraform.conf"
	// proposedFile names a configuration in a dry run. Given the name of its own file, the node would read that instead.
	proposedFile = configDir + "/proposed.yaml"
	// requestTimeout limits one request to the local node.
	requestTimeout = 30 * time.Second
)

// host is the machine on which this process runs, as a part of a site.
type host struct {
	*site
	name     string
	client   *api.Client
	progress io.Writer
}

func (h *host) say(format string, args ...any) { fmt.Fprintf(h.progress, format+"\n", args...) }

func (h *host) status(ctx context.Context) (api.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return h.client.Status(ctx)
}

// pendingChanges returns the differences between a configuration file and the running node.
func (h *host) pendingChanges(ctx context.Context, f file) ([]api.ConfigChange, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	plan, err := h.client.PlanConfig(ctx, api.ConfigRequest{File: proposedFile, Text: []byte(f.text)})
	return plan.Changes, err
}

// needRestart is also true for a change that would close a listener's connections, because a restart drains the clients
// instead, which holds back their last wills.
func needRestart(changes []api.ConfigChange) bool {
	return slices.ContainsFunc(changes, func(c api.ConfigChange) bool { return c.Restart || c.Clients > 0 })
}

// processIsOutdated reports whether the node lacks something that it gets only at its start, and does not list among its
// pending changes: the right to open low ports, or the content of the one file that it reads only once.
func processIsOutdated(ctx context.Context, w *wanted) bool {
	const readOnce = copiesDir + "/auth.jwt.ca_file"
	if i := slices.IndexFunc(w.secrets, func(s secret) bool { return s.path == readOnce }); i >= 0 {
		written, errFile := os.Stat(readOnce)
		started, errSocket := os.Stat(adminSocket)
		if errFile != nil || errSocket != nil || !w.secrets[i].isCurrent() || written.ModTime().After(started.ModTime()) {
			return true
		}
	}
	return w.hasLowPort() && lacksBindCapability(ctx)
}

// runsPackage reports whether the package is installed, and the node's process is its program. Version numbers would
// not do, because two builds can share one.
func runsPackage(ctx context.Context) bool {
	return hasPackage() && haveSameContent(packedProgram, "/proc/"+unitProperty(ctx, nodeUnit, "MainPID")+"/exe")
}

// hasPackage reports whether the host has the package's program and its unit, which deb and rpm put in different places.
func hasPackage() bool {
	for _, dir := range []string{"/lib/systemd/system/", "/usr/lib/systemd/system/"} {
		if packed := packageDir + "/root" + dir + nodeUnit; exists(packed) && !haveSameContent(packed, dir+nodeUnit) {
			return false
		}
	}
	return haveSameContent(packedProgram, installedProgram)
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func isCAKeySealed() bool {
	sealed, _ := mtls.Sealed(dataDir + "/ca") // A node without the key has none to decrypt.
	return sealed
}
