package servers

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm/backup"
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
	dropInFile     = "/etc/systemd/system/" + nodeUnit + ".d/terraform.conf"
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
	plan, err := h.client.PlanConfig(ctx, api.ConfigRequest{File: f.path, Text: []byte(f.text)})
	return plan.Changes, err
}

// needRestart is also true for a change that would close a listener's connections, because a restart drains the clients
// instead, which holds back their last wills.
func needRestart(changes []api.ConfigChange) bool {
	return slices.ContainsFunc(changes, func(c api.ConfigChange) bool { return c.Restart || c.Clients > 0 })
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

// wanted is the state to which a host's node is brought.
type wanted struct {
	// cfg is the configuration, but with the paths that the operator's files have in requestDir.
	cfg    *config.Loaded
	config file
	// secrets are the files that only the node's user may read.
	secrets []file
	dropIn  file
	// endpoint is nil unless the host shares the floating address.
	endpoint *endpoint
}

func (h *host) wanted() (*wanted, error) {
	// A key that was encrypted without this file has a passphrase from a systemd credential.
	passFile := ""
	if exists(passphraseFile) || !isCAKeySealed() {
		passFile = passphraseFile
	}
	text, err := h.nodeConfig(h.name, passFile)
	if err != nil {
		return nil, err
	}
	w := &wanted{config: file{config.PackagedFile, text, 0o644}, dropIn: file{dropInFile, configComment, 0o644}}
	if w.cfg, err = config.Load(config.Input{File: filepath.Join(requestDir, config.FileName), Text: []byte(text)}); err != nil {
		return nil, fmt.Errorf("the variables result in an invalid configuration: %w", err)
	}
	for name := range h.files {
		content, err := os.ReadFile(filepath.Join(requestDir, filesDir, name))
		if err != nil {
			return nil, err
		}
		w.secrets = append(w.secrets, file{filepath.Join(configDir, filesDir, name), string(content), 0o600})
	}
	if w.cfg.CA.PassFile == passphraseFile && !exists(passphraseFile) {
		w.secrets = append(w.secrets, file{passphraseFile, mtls.NewSecret() + "\n", 0o600})
	}
	if dir := w.backupDir(); dir != "" {
		w.dropIn.text += fmt.Sprintf("[Service]\nReadWritePaths=%q\n", "-"+dir)
	}
	if h.sharesAddress(h.name) {
		w.endpoint, err = newEndpoint(netip.MustParseAddr(h.Address), h.servers(), &w.cfg.Config)
	}
	return w, err
}

// backupDir returns the local directory of the scheduled backups, or "".
func (w *wanted) backupDir() string {
	if backup.IsS3(w.cfg.Backup.Directory) {
		return ""
	}
	return w.cfg.Backup.Directory
}

func (w *wanted) filesAreCurrent() bool {
	return !slices.ContainsFunc(append([]file{w.config, w.dropIn}, w.secrets...), func(f file) bool { return !f.isCurrent() })
}

// hasServerNames reports whether the node's certificate has all of server_names.
func (w *wanted) hasServerNames() bool {
	certs, err := mtls.ReadCertificates(dataDir + "/tls/node.crt")
	return err == nil && !slices.ContainsFunc(w.cfg.ServerNames, func(name string) bool { return mtls.CheckName(certs[0], name) != nil })
}

// writeFiles creates the node's user, and writes its files. undo brings the previous configuration file back.
func (w *wanted) writeFiles(ctx context.Context) (undo func() error, err error) {
	if _, err := run(ctx, "systemd-sysusers", packageDir+"/root/usr/lib/sysusers.d/mqcluster.conf"); err != nil {
		return nil, err
	}
	for _, f := range w.secrets {
		err = errors.Join(err, f.write(), giveToNode(ctx, f.path))
	}
	if exists(passphraseFile) { // A reinstalled system may have another ID for the user.
		err = errors.Join(err, giveToNode(ctx, passphraseFile))
	}
	if err := errors.Join(err, w.prepareBackupDir(ctx), w.dropIn.write(), systemctl(ctx, "daemon-reload")); err != nil {
		return nil, err
	}
	return w.config.replace()
}

func giveToNode(ctx context.Context, path string) error {
	_, err := run(ctx, "chown", nodeUser+":", path)
	return err
}

// prepareBackupDir gives an empty backup directory to the node's user. The owner of one with files is not changed.
func (w *wanted) prepareBackupDir(ctx context.Context) error {
	dir := w.backupDir()
	if dir == "" {
		return nil
	}
	if _, err := run(ctx, "runuser", "-u", nodeUser, "--", "test", "-w", dir); err == nil {
		return nil
	}
	entries, _ := os.ReadDir(dir)
	entries = slices.DeleteFunc(entries, func(e os.DirEntry) bool { return e.Name() == "lost+found" })
	if len(entries) > 0 || giveToNode(ctx, dir) != nil {
		return fmt.Errorf("the user %s cannot write to the backup directory %s: change its owner or its permissions", nodeUser, dir)
	}
	return nil
}

// removeUnusedFiles deletes the copies of files that the variables no longer name.
func (h *host) removeUnusedFiles() (err error) {
	entries, _ := os.ReadDir(filepath.Join(configDir, filesDir)) // The directory may not exist.
	for _, e := range entries {
		if h.files[e.Name()] == "" {
			err = errors.Join(err, os.Remove(filepath.Join(configDir, filesDir, e.Name())))
		}
	}
	return err
}
