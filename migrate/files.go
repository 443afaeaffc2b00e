package migrate

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/internal/textfile"
	"github.com/mqcluster/mqcluster/migrate/mosquitto"
)

// These limit the size of text files, in bytes; a million users take 150 MB. A pipe has a lower limit,
// because its size is not known in advance.
const (
	maxTextFile  = 256 << 20
	maxPipedFile = 32 << 20
)

// minMemoryLimit is the Go runtime's memory limit for an import, in bytes. A large database raises it.
const minMemoryLimit = 500 << 20

// DiskFiles reads the files that mosquitto.conf names from the local disk, applying --map and --root.
type DiskFiles struct {
	config string // path of mosquitto.conf, which is never mapped
	maps   []pathMap
	OnRead func(name string) // called before each file is read
}

// pathMap maps a path prefix in mosquitto.conf to a local directory.
type pathMap struct{ from, to string }

// NewDiskFiles takes the values of --config, --root and --map. Its errors are mistakes in those flags.
func NewDiskFiles(config, root string, maps []string) (*DiskFiles, error) {
	d := &DiskFiles{config: config, OnRead: func(string) {}}
	for _, m := range maps {
		from, to, ok := strings.Cut(m, "=")
		if !ok || from == "" || to == "" {
			return nil, fmt.Errorf("invalid --map %q: use PATH=FOLDER, such as /mosquitto=./mosquitto", m)
		}
		d.maps = append(d.maps, pathMap{filepath.Clean(from), to})
	}
	// The longest prefix wins.
	slices.SortStableFunc(d.maps, func(a, b pathMap) int { return cmp.Compare(len(b.from), len(a.from)) })
	if root != "" {
		d.maps = append(d.maps, pathMap{"/", root})
	}
	for _, m := range d.maps {
		if info, err := os.Stat(m.to); err != nil || !info.IsDir() {
			return nil, fmt.Errorf("%s is not a directory on this machine: specify the directory that the configuration refers to as %s", m.to, m.from)
		}
	}
	return d, nil
}

// locate returns the local path for a path in mosquitto.conf.
func (d *DiskFiles) locate(name string) string {
	if name == d.config {
		return name
	}
	abs := filepath.Join("/", name) // the working directory of a container is /
	for _, m := range d.maps {
		if rest, ok := strings.CutPrefix(abs, strings.TrimSuffix(m.from, "/")); ok && (rest == "" || rest[0] == '/') {
			return filepath.Join(m.to, rest)
		}
	}
	return name
}

// ReadFile reads a regular file or a named pipe, up to the size limit.
func (d *DiskFiles) ReadFile(name string) ([]byte, error) {
	name = d.locate(name)
	d.OnRead(name)
	info, err := os.Stat(name)
	if err != nil {
		return nil, err
	}
	switch mode := info.Mode(); {
	case mode.IsRegular():
		return textfile.Read(name, maxTextFile)
	case mode&os.ModeNamedPipe != 0:
		return textfile.Read(name, maxPipedFile)
	}
	return nil, fmt.Errorf("%s is not a regular file", name)
}

// List returns the names of the entries in dir that are not directories.
func (d *DiskFiles) List(dir string) ([]string, error) {
	entries, err := os.ReadDir(d.locate(dir))
	if err != nil {
		return nil, err
	}
	var names []string
	for _, e := range entries {
		if !e.IsDir() {
			names = append(names, filepath.Base(e.Name()))
		}
	}
	return names, nil
}

// ReadDatabase implements Files. It also sets the process's memory limit to suit the database.
func (d *DiskFiles) ReadDatabase(name string) (data []byte, zeros int64, err error) {
	name = d.locate(name)
	d.OnRead(name)
	info, err := os.Stat(name)
	if err != nil {
		return nil, 0, err
	}
	if !info.Mode().IsRegular() {
		return nil, 0, fmt.Errorf("%s is not a regular file", name)
	}
	f, err := os.Open(name)
	if err != nil {
		return nil, 0, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if data, zeros, err = mosquitto.LoadDatabase(f, info.Size()); err != nil {
		return nil, 0, fmt.Errorf("%s: %w", name, err)
	}
	// The data stays live until the end, so without a limit the garbage collector would let the heap double.
	debug.SetMemoryLimit(max(minMemoryLimit, int64(len(data))/2*5))
	return data, zeros, nil
}

// Path returns the absolute local path of a file, for use in mqcluster.yaml.
func (d *DiskFiles) Path(name string) string {
	if name == "" {
		return ""
	}
	if abs, err := filepath.Abs(d.locate(name)); err == nil {
		return abs
	}
	return name
}
