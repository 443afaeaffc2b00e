//go:build linux

package packages

import (
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestRPM checks the packages of both architectures with rpm, and runs the binary of this one.
func TestRPM(t *testing.T) {
	need(t, "rpm", "rpm2archive")
	for arch, rpmArch := range architectures {
		t.Run(arch, func(t *testing.T) {
			dir, path := t.TempDir(), dist(t, "mqcluster_"+arch+".rpm")
			query := func(args ...string) string {
				return output(t, dir, "rpm", append([]string{"--dbpath", dir, "--query", "--package", path}, args...)...)
			}
			output(t, dir, "rpm", "--dbpath", dir, "--checksig", "--nosignature", path)
			want := "mqcluster " + fromMake(t, "PACKAGE_VERSION") + "-1 linux " + rpmArch + " Apache-2.0"
			if got := query("--queryformat", "%{NAME} %{VERSION}-%{RELEASE} %{OS} %{ARCH} %{LICENSE}"); got != want {
				t.Errorf("the package is %q, want %q", got, want)
			}
			requires := slices.DeleteFunc(strings.Split(query("--requires"), "\n"), func(r string) bool { return strings.HasPrefix(r, "rpmlib(") })
			if diff := cmp.Diff([]string{"/bin/sh", "coreutils", "systemd >= 239"}, requires); diff != "" {
				t.Errorf("dependencies:\n%s", diff)
			}
			for tag, file := range map[string]string{"POSTIN": "post", "PREUN": "preun", "POSTUN": "postun"} {
				want := "/bin/sh " + strings.TrimSpace(string(readFile(t, "../../deploy/packages/rpm/"+file)))
				if got := query("--queryformat", "%{"+tag+"PROG} %{"+tag+"}"); got != want {
					t.Errorf("the scriptlet %s is:\n%s", tag, got)
				}
			}
			checkRPMFiles(t, query("--queryformat", `[%{FILENAMES} %{FILEMODES:perms} %{FILEUSERNAME}:%{FILEGROUPNAME} %{FILEFLAGS:fflags}\n]`))
			if arch == runtime.GOARCH {
				output(t, dir, "bash", "-o", "pipefail", "-c", `rpm2archive - <"$0" | tar -xz`, path)
				checkVersion(t, checkRuns(t, filepath.Join(dir, "usr/bin/mqcluster")))
			}
		})
	}
}

// checkRPMFiles checks lines of path, mode, owner and flags. The flags cn mean %config(noreplace), and l means %license.
func checkRPMFiles(t *testing.T, list string) {
	t.Helper()
	var got []string
	for line := range strings.Lines(list) {
		if !strings.HasPrefix(line, "/usr/share/man/man1/mqcluster-") {
			got = append(got, strings.TrimSpace(line))
		}
	}
	want := []string{
		"/etc/mqcluster drwxr-xr-x root:root",
		"/etc/mqcluster/mqcluster.yaml -rw-r--r-- root:root cn",
		"/usr/bin/mqcluster -rwxr-xr-x root:root",
		"/usr/lib/systemd/system-preset/80-mqcluster.preset -rw-r--r-- root:root",
		"/usr/lib/systemd/system/mqcluster.service -rw-r--r-- root:root",
		"/usr/lib/sysusers.d/mqcluster.conf -rw-r--r-- root:root",
		"/usr/share/bash-completion/completions/mqcluster -rw-r--r-- root:root",
		"/usr/share/doc/mqcluster drwxr-xr-x root:root",
		"/usr/share/doc/mqcluster/CHANGELOG.md -rw-r--r-- root:root",
		"/usr/share/doc/mqcluster/CHANGELOG.zh-CN.md -rw-r--r-- root:root",
		"/usr/share/fish/vendor_completions.d/mqcluster.fish -rw-r--r-- root:root",
		"/usr/share/licenses/mqcluster drwxr-xr-x root:root",
		"/usr/share/licenses/mqcluster/copyright -rw-r--r-- root:root l",
		"/usr/share/man/man1/mqcluster.1.gz -rw-r--r-- root:root",
		"/usr/share/zsh/site-functions/_mqcluster -rw-r--r-- root:root",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("files:\n%s", diff)
	}
}

// rpm runs rpm in the temporary system. Its database knows none of Debian's packages, so it cannot check dependencies.
// A scriptlet that fails does not fail rpm, so any message about one fails the test.
func (s *scratch) rpm(args ...string) {
	s.t.Helper()
	out := s.run(append([]string{"sh", "-c", `rpm --nodeps "$@" 2>&1`, "rpm"}, args...)...)
	if strings.Contains(out, "scriptlet") || strings.Contains(out, "mqcluster: ") {
		s.t.Errorf("rpm %v:\n%s", args, out)
	}
}

// rpmInstalled installs the rpm on a system that has no user mqcluster and, like RHEL, disables services by default.
func rpmInstalled(t *testing.T, s *scratch) {
	s.run("sed", "-i", "/^mqcluster:/d", "/etc/passwd", "/etc/group", "/etc/shadow", "/etc/gshadow")
	s.put("/usr/lib/systemd/system-preset/99-default-disable.preset", []byte("disable *\n"))
	s.installRPM()
	if got := s.run("stat", "-c", "%a %U %G", "/var/lib/mqcluster"); got != "700 mqcluster mqcluster" {
		t.Errorf("the data directory is %s", got)
	}
	if got := s.property("UnitFileState") + " " + s.property("ActiveState"); got != "enabled inactive" {
		t.Errorf("the service is %s", got)
	}
	s.rpm("--verify", "mqcluster")
	s.startNode()
}

// rpmUpgraded reinstalls the package, which runs the scriptlets of an upgrade: there is no earlier rpm yet.
func rpmUpgraded(t *testing.T, s *scratch) {
	before := s.property("MainPID")
	s.rpm("--reinstall", "/debs/this.rpm")
	if got := s.property("UnitFileState") + " " + s.property("ActiveState"); got != "enabled active" || s.property("MainPID") == before {
		t.Errorf("the service is %s, with process %s after %s", got, s.property("MainPID"), before)
	}
	if got := s.get("/etc/mqcluster/mqcluster.yaml"); got != operators {
		t.Errorf("the upgrade changed the configuration:\n%s", got)
	}
	s.deliversQueued()

	s.run("systemctl", "disable", "--now", "mqcluster")
	s.rpm("--reinstall", "/debs/this.rpm")
	if got := s.property("UnitFileState") + " " + s.property("ActiveState"); got != "disabled inactive" {
		t.Errorf("after an upgrade the disabled and stopped service is %s", got)
	}
	s.run("systemctl", "enable", "--now", "mqcluster")
}

// rpmRemoved checks that removal stops the service and keeps all that a new installation needs to continue.
func rpmRemoved(t *testing.T, s *scratch) {
	s.rpm("--erase", "mqcluster")
	if s.exists("/usr/bin/mqcluster") || s.exists("/etc/systemd/system/multi-user.target.wants/mqcluster.service") {
		t.Error("the program is still there, or its service is enabled")
	}
	if got := s.property("ActiveState"); got != "inactive" {
		t.Errorf("the service is %s", got)
	}
	s.rpm("--install", "/debs/this.rpm")
	s.run("mv", "/etc/mqcluster/mqcluster.yaml.rpmsave", "/etc/mqcluster/mqcluster.yaml")
	s.run("systemctl", "start", "mqcluster")
	s.kept()
}
