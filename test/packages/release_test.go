//go:build linux

package packages

import (
	"bytes"
	"debug/buildinfo"
	"debug/elf"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
)

func TestChecksums(t *testing.T) {
	checked := output(t, dist(t, ""), "sha256sum", "--check", "--strict", "checksums.txt")
	want := []string{".tgz"}
	for arch := range architectures {
		for _, extension := range []string{"tar.gz", "deb", "rpm", "oci.tar", "spdx.json"} {
			want = append(want, "mqcluster_"+arch+"."+extension)
		}
	}
	for _, name := range want {
		if !strings.Contains(checked, name+": ") {
			t.Errorf("%s has no checksum:\n%s", name, checked)
		}
	}
}

func TestChartArchive(t *testing.T) {
	names := strings.Fields(string(readFile(t, dist(t, "checksums.txt"))))
	chart := output(t, "", "tar", "-xOf", dist(t, names[len(names)-1]), "mqcluster/Chart.yaml")
	if want := "appVersion: " + fromMake(t, "IMAGE_TAG") + "\n"; !strings.Contains(chart, want) {
		t.Errorf("the chart does not have %q:\n%s", want, chart)
	}
}

// TestArchives checks each archive, and that the SBOM and the licences cover every module in its binary.
func TestArchives(t *testing.T) {
	for arch, machine := range map[string]elf.Machine{"amd64": elf.EM_X86_64, "arm64": elf.EM_AARCH64} {
		t.Run(arch, func(t *testing.T) {
			dir := t.TempDir()
			output(t, dir, "tar", "--strip-components=1", "-xf", dist(t, "mqcluster_"+arch+".tar.gz"))
			output(t, dir, "ls", "LICENSE", "NOTICE", "CHANGELOG.md", "mqcluster.yaml", "man/mqcluster.1.gz", "completions/mqcluster.bash", "systemd/mqcluster.service")
			program := filepath.Join(dir, "mqcluster")
			checkStatic(t, program, machine)
			checkModules(t, program, dist(t, "mqcluster_"+arch+".spdx.json"), filepath.Join(dir, "copyright"))
			if got := output(t, dir, "dpkg-deb", "--field", dist(t, "mqcluster_"+arch+".deb"), "Architecture"); got != arch {
				t.Errorf("the deb is for %s", got)
			}
			if arch == runtime.GOARCH {
				checkVersion(t, checkRuns(t, program))
			}
		})
	}
}

// checkStatic checks that a binary is for the machine, and needs no loader or C library.
func checkStatic(t *testing.T, program string, machine elf.Machine) {
	t.Helper()
	file, err := elf.Open(program)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	dynamic := slices.ContainsFunc(file.Progs, func(p *elf.Prog) bool { return p.Type == elf.PT_INTERP || p.Type == elf.PT_DYNAMIC })
	if file.Machine != machine || dynamic {
		t.Errorf("the binary is for %s, and dynamically linked: %v", file.Machine, dynamic)
	}
}

func checkModules(t *testing.T, program, sbomPath, copyrightPath string) {
	t.Helper()
	info, err := buildinfo.ReadFile(program)
	if err != nil || len(info.Deps) == 0 {
		t.Fatalf("the binary lists no modules: %v", err)
	}
	type module struct{ Name, VersionInfo string }
	var sbom struct{ Packages []module }
	read(t, readFile(t, sbomPath), &sbom)
	copyright := readFile(t, copyrightPath)
	for _, dep := range info.Deps {
		if !slices.Contains(sbom.Packages, module{dep.Path, dep.Version}) {
			t.Errorf("the SBOM lacks %s %s", dep.Path, dep.Version)
		}
		if !bytes.Contains(copyright, []byte("==== "+dep.Path+": ")) {
			t.Errorf("the licence of %s is missing", dep.Path)
		}
	}
}
