package installer

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm/backup"
	"github.com/mqcluster/mqcluster/internal/atomicfile"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// wanted is the state to which a host's node is brought.
type wanted struct {
	// cfg is the configuration, but with the paths that the operator's files have in requestDir.
	cfg    *config.Loaded
	config file
	// secrets are in the order in which they are written.
	secrets []secret
	dropIn  file
	// applyFile is nil unless the module copies one.
	applyFile *applyFile
	// hostFiles are the files that the node reads, and that the operator provides on the host.
	hostFiles []string
	// endpoint is nil unless the host shares the floating address.
	endpoint *endpoint
}

// secret is a file that only the node's user may read.
type secret struct {
	file
	source string // its name for the operator
	// ofApplyFile is set for apply.file and for the files that it names.
	ofApplyFile bool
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
	if err := h.addFiles(w); err != nil {
		return nil, err
	}
	if w.cfg.CA.PassFile == passphraseFile && !exists(passphraseFile) {
		w.secrets = append(w.secrets, secret{file{passphraseFile, mtls.NewSecret() + "\n", 0o600}, passphraseFile, false})
	}
	if dir := w.backupDir(); dir != "" {
		w.dropIn.text += fmt.Sprintf("[Service]\nReadWritePaths=%q\n", "-"+dir)
	}
	if w.hasLowPort() {
		w.dropIn.text += "[Service]\nCapabilityBoundingSet=CAP_NET_BIND_SERVICE\nAmbientCapabilities=CAP_NET_BIND_SERVICE\n"
	}
	if h.sharesAddress(h.name) {
		if w.endpoint, err = newEndpoint(netip.MustParseAddr(h.Address), h.servers(), &w.cfg.Config); err != nil {
			return nil, err
		}
		w.endpoint.pause = h.pause
	}
	return w, nil
}

// transfers maps the name in requestDir of each copied file to its path on the operator's machine. a may be nil.
func (s *site) transfers(a *applyFile) map[string]string {
	all := maps.Clone(s.files)
	if a != nil {
		for _, path := range a.copied {
			all[transferName(path)] = filepath.Join(filepath.Dir(s.files[applyFileKey]), path)
		}
	}
	return all
}

// addFiles adds the operator's files to w. Those that apply.file names come first, so that the leader does not miss them.
func (h *host) addFiles(w *wanted) (err error) {
	if w.applyFile, err = h.readApplyFile(); err != nil {
		return err
	}
	sources := h.transfers(w.applyFile)
	add := func(name, target string) {
		content, readErr := os.ReadFile(filepath.Join(requestDir, filesDir, name))
		if readErr != nil {
			err = fmt.Errorf("%s was not copied: use the Terraform module of the package's release", sources[name])
		}
		copied := file{filepath.Join(copiesDir, target), string(content), 0o600}
		w.secrets = append(w.secrets, secret{copied, sources[name], strings.HasPrefix(name, applyFileKey)})
	}
	if w.applyFile != nil {
		w.hostFiles = w.applyFile.onHost
		for _, path := range slices.Compact(slices.Sorted(slices.Values(w.applyFile.copied))) {
			add(transferName(path), path)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(h.files)) {
		add(name, name)
	}
	for _, key := range slices.Sorted(maps.Keys(h.hostFiles)) {
		if h.name != h.Witness || !strings.HasPrefix(key, "backup.") {
			w.hostFiles = append(w.hostFiles, h.hostFiles[key])
		}
	}
	return err
}

// addresses returns all on which the node listens.
func (w *wanted) addresses() []string {
	all := []string{w.cfg.Mesh.Listen, w.cfg.Health.Listen, w.cfg.API.Listen}
	for _, l := range w.cfg.Listeners {
		all = append(all, l.Address)
	}
	return slices.DeleteFunc(all, func(address string) bool { return address == "" })
}

// hasLowPort reports whether the node needs a capability to open one of its ports.
func (w *wanted) hasLowPort() bool {
	return slices.ContainsFunc(w.addresses(), func(address string) bool {
		_, text, _ := net.SplitHostPort(address)
		port, _ := strconv.Atoi(text)
		return port > 0 && port < 1024
	})
}

// backupDir returns the local directory of the scheduled backups, or "".
func (w *wanted) backupDir() string {
	if backup.IsS3(w.cfg.Backup.Directory) {
		return ""
	}
	return w.cfg.Backup.Directory
}

func (w *wanted) filesAreCurrent() bool {
	return w.config.isCurrent() && w.dropIn.isCurrent() && len(w.outdatedSecrets()) == 0
}

func (w *wanted) outdatedSecrets() []secret {
	return slices.DeleteFunc(slices.Clone(w.secrets), secret.isCurrent)
}

// hasServerNames reports whether the node's certificate has all of server_names.
func (w *wanted) hasServerNames() bool {
	certs, err := mtls.ReadCertificates(dataDir + "/tls/node.crt")
	return err == nil && !slices.ContainsFunc(w.cfg.ServerNames, func(name string) bool { return mtls.CheckName(certs[0], name) != nil })
}

// writeFiles creates the node's user, and writes its files. undo brings the previous configuration file back.
func (w *wanted) writeFiles(ctx context.Context) (undo func() error, err error) {
	user := findAccount(ctx, w.backupDir())
	uid, err := user.create(ctx)
	if err != nil {
		return nil, err
	}
	access, err := user.checkBackupDir(ctx, w.backupDir())
	if err == nil && access.NeedsOwner && giveToNode(ctx, w.backupDir()) != nil {
		err = fmt.Errorf("the user %s cannot write to the backup directory %s: on its file server, give it to user number %d", nodeUser, w.backupDir(), uid)
	}
	if err != nil {
		return nil, err
	}
	for _, s := range w.secrets {
		err = errors.Join(err, s.writeFor(uid))
	}
	if exists(passphraseFile) { // A reinstalled system may have another ID for the user.
		err = errors.Join(err, giveToNode(ctx, passphraseFile))
	}
	_, dropInErr := w.dropIn.replace()
	if err := errors.Join(err, dropInErr, systemctl(ctx, "daemon-reload")); err != nil {
		return nil, err
	}
	return w.config.replace()
}

// writeFor gives the file its owner before its name, because the running node may read it at any moment.
func (s secret) writeFor(uid int) error {
	if s.isCurrent() {
		return os.Chown(s.path, uid, -1)
	}
	next := file{s.path + atomicfile.Partial, s.text, s.mode}
	if err := errors.Join(next.write(), os.Chown(next.path, uid, -1)); err != nil {
		return err
	}
	return errors.Join(os.Rename(next.path, s.path), atomicfile.SyncDir(filepath.Dir(s.path)))
}

// removeUnusedFiles deletes the copies of files that the variables no longer name.
func (w *wanted) removeUnusedFiles() error {
	used := map[string]bool{}
	for _, s := range w.secrets {
		used[s.path] = true
	}
	for _, path := range w.hostFiles {
		used[filepath.Clean(path)] = true
	}
	if !exists(copiesDir) {
		return nil
	}
	return filepath.WalkDir(copiesDir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || used[path] {
			return err
		}
		return os.Remove(path) //nolint:gosec // Only root can write to these directories.
	})
}
