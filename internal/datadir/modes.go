package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// Exposure is a private file or directory of the node that its group or other users can access.
type Exposure struct {
	Path string
	Mode fs.FileMode
}

// privatePaths lists the key files, and every path that holds messages, password hashes or logins. The mode
// of a directory protects the files in it, so the large directories are not searched.
func (d Dir) privatePaths() []string {
	paths := []string{d.TLS(), d.CA(), d.NextCA(), d.State(), d.Raft(), d.History(), d.Quarantine(), d.Removed(), d.Logins(), d.Refusals(), d.RefusedBind(), d.recordPath()}
	for _, dir := range []string{d.TLS(), d.CA(), d.NextCA()} {
		entries, _ := os.ReadDir(dir) // not every node has all three
		for _, e := range entries {
			if filepath.Ext(e.Name()) != ".crt" {
				paths = append(paths, filepath.Join(dir, e.Name()))
			}
		}
	}
	return paths
}

// ExposedPaths lists the private paths that the group or other users can access. It omits files that another user
// owns, because a pod whose user ID has changed reaches them only through their group.
func (d Dir) ExposedPaths() (all []Exposure) {
	for _, path := range d.privatePaths() {
		info, err := os.Stat(path)
		if err != nil || info.Mode().Perm()&0o077 == 0 {
			continue
		}
		if stat, ok := info.Sys().(*syscall.Stat_t); ok && (os.Geteuid() == 0 || int(stat.Uid) == os.Geteuid()) {
			all = append(all, Exposure{path, info.Mode()})
		}
	}
	return all
}

// RestrictModes makes the private paths accessible to their owner only, and returns the modes that
// they had. Kubernetes adds the group's permissions to every file whenever it mounts a volume
// with an fsGroup. The directory itself is left alone, because it may be the root of the volume.
func (d Dir) RestrictModes() (changed []Exposure, err error) {
	for _, e := range d.ExposedPaths() {
		if failed := os.Chmod(e.Path, e.Mode&^0o077); failed != nil {
			err = errors.Join(err, failed)
			continue
		}
		changed = append(changed, e)
	}
	return changed, err
}

// RootExposed returns the mode of the directory itself, and reports whether it wrongly admits other users.
// The root of a volume is exempt, because the mount sets its mode. Such a root is a mount point, or has the
// setgid bit that comes with a Kubernetes fsGroup.
func (d Dir) RootExposed() (fs.FileMode, bool) {
	info, err := os.Stat(string(d))
	if err != nil {
		return 0, false
	}
	volume := info.Mode()&fs.ModeSetgid != 0
	if parent, err := os.Stat(string(d) + "/.."); err == nil { // not cleaned: d may be a link
		own, isStat := info.Sys().(*syscall.Stat_t)
		above, isAlso := parent.Sys().(*syscall.Stat_t)
		volume = volume || isStat && isAlso && own.Dev != above.Dev
	}
	return info.Mode(), !volume && info.Mode().Perm()&0o077 != 0
}
