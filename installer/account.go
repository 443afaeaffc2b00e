package installer

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// preferredUID is the number of the node's user on a new host. A share knows users only by their numbers, so all hosts need
// the same. Distributions count their system accounts up from 100 and down from 999.
const preferredUID = "783"

// account is the node's user, as it is or as it will be created.
type account struct {
	uid    string
	groups []string // the primary one first
}

// findAccount prefers, for a new user, the number of the backup directory's owner, which is that of the other hosts' user.
func findAccount(ctx context.Context, backupDir string) account {
	if uid, err := run(ctx, "id", "--user", nodeUser); err == nil {
		groups, _ := run(ctx, "id", "--groups", nodeUser)
		return account{uid, strings.Fields(groups + " " + unitProperty(ctx, nodeUnit, "SupplementaryGroups"))}
	}
	owner, _ := run(ctx, "stat", "--dereference", "--format=%u", backupDir) // There may be no such directory.
	for _, uid := range []string{owner, preferredUID} {
		if _, err := run(ctx, "getent", "passwd", uid); uid != "" && err != nil {
			return account{uid, []string{noID}}
		}
	}
	return account{noID, []string{noID}}
}

// noID owns no file. It stands for a number that the system has yet to choose.
const noID = "65533"

// create adds the user unless it exists, and returns its number.
func (a account) create(ctx context.Context) (uid int, err error) {
	definition, err := os.ReadFile(packageDir + "/root/usr/lib/sysusers.d/mqcluster.conf")
	if err != nil {
		return 0, err
	}
	text := string(definition)
	if a.uid != noID {
		// With a group that is defined separately, the user gets its number even if another group has it.
		text = "g " + nodeUser + " -\n" + strings.Replace(text, nodeUser+" -", nodeUser+" "+a.uid+":"+nodeUser, 1)
	}
	if _, err := runWithInput(ctx, text, "systemd-sysusers", "-"); err != nil {
		return 0, err
	}
	return strconv.Atoi(findAccount(ctx, "").uid)
}

// denied returns the paths for which a test of the shell, such as -r, fails for this user.
func (a account) denied(ctx context.Context, test string, paths ...string) ([]string, error) {
	out, err := runWithInput(ctx, strings.Join(append(paths, ""), "\n"),
		"setpriv", "--reuid="+a.uid, "--regid="+a.groups[0], "--groups="+strings.Join(a.groups, ","),
		"sh", "-c", `while IFS= read -r path; do test "$0" "$path" || printf '%s\n' "$path"; done`, test)
	return strings.FieldsFunc(out, func(r rune) bool { return r == '\n' }), err
}

// hiddenDirs are the directories that a setting of the package's unit hides from the node.
var hiddenDirs = map[string]*regexp.Regexp{
	"ProtectHome": regexp.MustCompile(`^/(home|root|run/user)/`), "PrivateTmp": regexp.MustCompile(`^(/var)?/tmp/`),
}

// checkReadable returns an error unless the node's service can read these files of the host.
func (a account) checkReadable(ctx context.Context, paths []string) error {
	// These are made for the service before it starts.
	paths = slices.DeleteFunc(slices.Clone(paths), func(path string) bool {
		return path == passphraseFile || strings.HasPrefix(path, "/run/credentials/") || strings.HasPrefix(path, dataDir+"/")
	})
	if len(paths) == 0 {
		return nil
	}
	denied, err := a.denied(ctx, "-r", paths...)
	for _, path := range denied {
		err = errors.Join(err, fmt.Errorf("the user %s cannot read %s: check that it exists and its permissions, or give a relative path, so that the module copies it", nodeUser, path))
	}
	for setting, dirs := range hiddenDirs {
		if unitProperty(ctx, nodeUnit, "LoadState") == "loaded" && unitProperty(ctx, nodeUnit, setting) != "yes" {
			continue
		}
		for _, path := range paths {
			if target, _ := filepath.EvalSymlinks(path); dirs.MatchString(path) || dirs.MatchString(target) {
				err = errors.Join(err, fmt.Errorf("the service cannot see %s, because its unit has %s: move the file to %s", path, setting, configDir))
			}
		}
	}
	return err
}

func giveToNode(ctx context.Context, path string) error {
	_, err := run(ctx, "chown", nodeUser+":", path)
	return err
}

// backupAccess is how a host's node gets at the local backup directory.
type backupAccess struct {
	// Identity is the directory's inode and time of change, which are equal on hosts that share it.
	Identity string `json:"identity"`
	UID      string `json:"uid"`
	// NeedsOwner is set if the directory is empty, and must be given to the node's user.
	NeedsOwner bool `json:"needs_owner"`
}

// checkBackupDir returns an error if the user cannot be made to write there. The owner of a directory with files is never changed.
func (a account) checkBackupDir(ctx context.Context, dir string) (backupAccess, error) {
	if dir == "" {
		return backupAccess{}, nil
	}
	stat, err := run(ctx, "stat", "--dereference", "--format=%u %i %.9Z", dir)
	if err != nil {
		return backupAccess{}, fmt.Errorf("the backup directory %s does not exist: mount a share or a second disk there", dir)
	}
	owner, identity, _ := strings.Cut(stat, " ")
	denied, err := a.denied(ctx, "-w", dir)
	entries, _ := os.ReadDir(dir) // A share may hide them from root. Root then cannot change the owner either.
	if len(denied) > 0 && slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.Name() != "lost+found" }) {
		err = fmt.Errorf("the user %s cannot write to the backup directory %s, which has files and belongs to user number %s: use an empty directory, or, if other nodes write there, %s",
			nodeUser, dir, owner, sameUIDRemedy)
	}
	return backupAccess{identity, a.uid, len(denied) > 0}, err
}

const sameUIDRemedy = "give the user the same number on every host, as the page on your own servers describes"

// lacksBindCapability reports whether the node's running process may not open ports below 1024.
func lacksBindCapability(ctx context.Context) bool {
	const capNetBindService = 1 << 10
	status, _ := os.ReadFile("/proc/" + unitProperty(ctx, nodeUnit, "MainPID") + "/status")
	_, rest, _ := strings.Cut(string(status), "CapEff:")
	var capabilities uint64
	_, _ = fmt.Sscanf(rest, "%x", &capabilities) // Without a process, there are none.
	return capabilities&capNetBindService == 0
}
