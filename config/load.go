package config

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/internal/textfile"
)

// FileName is the name of the file that Load looks for in the data directory.
const FileName = "mqcluster.yaml"

// PackagedFile is the configuration file of a node that was installed from a system package.
const PackagedFile = "/etc/mqcluster/mqcluster.yaml"

const maxFileBytes = 16 << 20

// FileEnv names the environment variable that is equivalent to the --config flag.
const FileEnv = EnvPrefix + "CONFIG"

// Input holds the sources of a configuration. Flags override Env, which overrides the file.
type Input struct {
	Flags map[string][]string // by Key.Name; more than one element for lists
	Env   []string            // "NAME=value", as from os.Environ
	// File is the YAML file. If it and MQCLUSTER_CONFIG are empty, Load looks for FileName in the data directory.
	File string
	// Packaged, if set, is read instead when the default data directory is used and has no such file.
	Packaged string
	// Text, if not nil, is used as the content of File.
	Text []byte
}

// Loaded is the effective configuration and where it came from.
type Loaded struct {
	Config
	File     string   // "" if none was read
	Warnings []string // one sentence each
	// Packaged is true if File was not named by the user, but is the file of the system package.
	Packaged bool
	sources  map[string]string
	input    Input
}

// Again loads the configuration again from the same flags, environment and file. If file names a different
// file, its content text is used instead, and a warning says that a restart will not read it.
func (l *Loaded) Again(file string, text []byte) (*Loaded, error) {
	in := l.input
	if in.File == "" {
		in.File = l.File // if that file has been deleted, fail instead of falling back to the defaults
	}
	if file == "" || file == l.File {
		return Load(in)
	}
	in.File, in.Text = file, text
	next, err := Load(in)
	if err == nil {
		next.Warnings = append(next.Warnings, fmt.Sprintf("after a restart the node reads %s, not %s: put permanent changes in the file that it reads", cmp.Or(l.File, "no file"), file))
	}
	return next, err
}

// Problems is an error that lists every reason why a configuration is invalid, one sentence each.
type Problems []string

// Error returns the one problem, or all of them as a list.
func (p Problems) Error() string {
	if len(p) == 1 {
		return p[0]
	}
	return fmt.Sprintf("the configuration has %d problems:\n  - %s", len(p), strings.Join(p, "\n  - "))
}

// Load reads the sources in in, derives the values that depend on the host, and validates the result. The
// error is of type Problems, unless a file cannot be read. Paths in the file are relative to the file, and
// other paths to the working directory. All are absolute on return.
func Load(in Input) (*Loaded, error) {
	l := newLoader()
	l.loaded.input = in
	for _, variable := range in.Env {
		name, value, _ := strings.Cut(variable, "=")
		l.env[name] = value
	}
	for name := range in.Flags {
		if !slices.ContainsFunc(l.keys, func(k Key) bool { return k.Name == name }) {
			return nil, fmt.Errorf("a flag refers to the unknown configuration key %s", name)
		}
	}
	if err := l.readFile(in); err != nil {
		return nil, err
	}
	l.readEnv()
	l.readFlags(in.Flags)
	l.deriveDefaults()
	l.problems = append(l.problems, l.loaded.findProblems()...)
	if len(l.problems) > 0 {
		return nil, l.problems
	}
	l.loaded.Warnings = append(l.loaded.Warnings, l.loaded.Config.warnings()...)
	if other := filepath.Join(l.loaded.DataDir, FileName); l.loaded.File != "" && l.loaded.File != other {
		if _, err := os.Stat(other); err == nil && l.conflictsWithFile(other) {
			l.loaded.Warnings = append(l.loaded.Warnings, fmt.Sprintf("%s has no effect, because %s is read instead: move its settings to that file and remove it", other, l.loaded.File))
		}
	}
	return l.loaded, nil
}

// conflictsWithFile reports whether reading the ignored file at path would change an effective value.
func (l *loader) conflictsWithFile(path string) bool {
	file := newLoader()
	if file.readFile(Input{File: path}) != nil || len(file.problems) > 0 {
		return true
	}
	file.loaded.setListenerDefaults()
	return slices.ContainsFunc(l.loaded.Differences(&file.loaded.Config), func(d Difference) bool {
		// A flag or a variable would override that file too.
		return !file.loaded.Derived(d.Name) && (l.loaded.Derived(d.Name) || strings.HasPrefix(l.loaded.Source(d.Name), "file"))
	})
}

// Source returns the origin of a key's value: "default", "derived …", "file …", "variable …" or "flag …".
func (l *Loaded) Source(key string) string {
	return cmp.Or(l.sources[key], "default")
}

// Derived reports whether a key has its default or a derived value, because no file, variable or flag set it.
func (l *Loaded) Derived(key string) bool {
	source := l.Source(key)
	return !strings.HasPrefix(source, "file") && !strings.HasPrefix(source, "variable") &&
		!strings.HasPrefix(source, "flag")
}

// Unwritten lists the keys that a flag or variable sets to a value that is not in the configuration file.
// A start with that file alone would lose them.
func (l *Loaded) Unwritten() []string {
	if l.File == "" {
		return nil
	}
	file := newLoader()
	if file.readFile(Input{File: l.File}) == nil {
		file.loaded.setListenerDefaults()
	}
	own := &loader{loaded: l}
	var keys []string
	for _, key := range file.keys {
		written := strings.HasPrefix(file.loaded.Source(key.Name), "file") &&
			reflect.DeepEqual(file.fieldOf(key).Interface(), own.fieldOf(key).Interface())
		if key.Name != "data_dir" && !l.Derived(key.Name) && !written {
			keys = append(keys, key.Name)
		}
	}
	return keys
}

// loader is the state of one Load.
type loader struct {
	loaded   *Loaded
	keys     []Key
	env      map[string]string
	problems Problems
}

func newLoader() *loader {
	return &loader{
		loaded: &Loaded{Config: Defaults(), sources: map[string]string{}},
		keys:   Keys(),
		env:    map[string]string{},
	}
}

func (l *loader) addProblem(format string, args ...any) {
	l.problems = append(l.problems, fmt.Sprintf(format, args...))
}

func (l *loader) fieldOf(key Key) reflect.Value {
	return reflect.ValueOf(&l.loaded.Config).Elem().FieldByIndex(key.index)
}

// readFile finds and decodes the configuration file. It must exist only if the user named it.
func (l *loader) readFile(in Input) error {
	path, named := cmp.Or(in.File, l.env[FileEnv]), true
	if path == "" {
		dir := cmp.Or(l.env[EnvPrefix+"DATA_DIR"], l.loaded.DataDir)
		if given := in.Flags["data_dir"]; len(given) > 0 {
			dir = given[0]
		}
		path, named = filepath.Join(dir, FileName), false
		if dir == Defaults().DataDir && isMissing(path) && !isMissing(in.Packaged) {
			path, named, l.loaded.Packaged = in.Packaged, true, true
		}
	}
	text, err := in.Text, error(nil)
	if text == nil {
		text, err = textfile.Read(path, maxFileBytes)
	}
	if errors.Is(err, fs.ErrNotExist) {
		if named {
			return fmt.Errorf("configuration file %s does not exist: check --config and %s", path, FileEnv)
		}
		return nil
	}
	if err != nil {
		return fmt.Errorf("cannot read the configuration: %w", err)
	}
	if path, err = filepath.Abs(path); err != nil {
		return fmt.Errorf("cannot determine the working directory: %w", err)
	}
	l.loaded.File = path
	if !named {
		l.loaded.DataDir = filepath.Dir(path)
	}
	f := &fileDecoder{path: path, keys: l.keys, sources: l.loaded.sources}
	f.decode(text, &l.loaded.Config)
	l.problems = append(l.problems, f.problems...)
	l.resolvePaths(filepath.Dir(path), "file")
	if dir := filepath.Dir(path); !named && dir != l.loaded.DataDir && l.loaded.DataDir != "" {
		l.addProblem("%s sets data_dir to %s but was found in %s: remove data_dir from it", path, l.loaded.DataDir, dir)
	}
	return nil
}

func isMissing(path string) bool {
	_, err := os.Stat(path)
	return errors.Is(err, fs.ErrNotExist)
}

func (l *loader) readEnv() {
	known := []string{FileEnv, TimeZoneEnv}
	for _, key := range l.keys {
		known = append(known, key.Env)
		text, found := l.env[key.Env]
		if !found {
			continue
		}
		separator := ","
		if key.Name == ListenersKey {
			separator = ";"
		}
		values := []string{text}
		if key.List {
			values = splitList(text, separator)
		}
		l.set(key, values, "variable "+key.Env)
	}
	for name := range l.env {
		// This is only a warning, because orchestrators define variables with the same prefix, such as
		// MQCLUSTER_SERVICE_HOST for a Kubernetes service named mqcluster.
		if strings.HasPrefix(name, EnvPrefix) && !slices.Contains(known, name) {
			l.loaded.Warnings = append(l.loaded.Warnings,
				fmt.Sprintf("variable %s is unknown and has no effect%s", name, didYouMean(closestEnvName(name, known))))
		}
	}
	slices.Sort(l.loaded.Warnings)
}

func closestEnvName(name string, known []string) string {
	lower := make([]string, len(known))
	for i, k := range known {
		lower[i] = strings.ToLower(strings.TrimPrefix(k, EnvPrefix))
	}
	if best := closestMatch(strings.ToLower(strings.TrimPrefix(name, EnvPrefix)), lower); best != "" {
		return EnvPrefix + strings.ToUpper(best)
	}
	return ""
}

func (l *loader) readFlags(flags map[string][]string) {
	for _, key := range l.keys {
		values, found := flags[key.Name]
		if !found {
			continue
		}
		if key.List && key.Name != ListenersKey {
			var all []string
			for _, value := range values {
				all = append(all, splitList(value, ",")...)
			}
			values = all
		}
		l.set(key, values, "flag --"+key.Flag)
	}
}

// set parses values into a key, replacing any value from a source of lower priority, and records the source.
// Relative paths are resolved against the working directory.
func (l *loader) set(key Key, values []string, source string) {
	v := l.fieldOf(key)
	if key.List {
		v.SetZero()
	}
	l.loaded.sources[key.Name] = source
	for _, text := range values {
		if key.Name == ListenersKey {
			listener, err := ParseListener(text)
			if err != nil {
				l.addProblem("%s: %v", source, err)
			}
			l.loaded.Listeners = append(l.loaded.Listeners, listener)
			continue
		}
		if err := parseInto(v, text); err != nil {
			l.addProblem("%s: %q %v", source, text, err)
		}
	}
	l.resolvePaths("", source)
}

// resolvePaths makes the paths that source has set absolute, relative to dir ("" for the working directory).
// Only a relative path needs the working directory, which the user of runuser or sudo may be unable to enter.
func (l *loader) resolvePaths(dir, source string) {
	absolute := func(key string, path *string) {
		if err := CheckPath(*path); err != nil {
			l.addProblem("%s %v", key, err)
		}
		if *path == "" || filepath.IsAbs(*path) {
			return
		}
		resolved, err := filepath.Abs(filepath.Join(dir, *path))
		if err != nil {
			l.addProblem("%s is relative, but the working directory cannot be determined (%v): specify an absolute path", key, err)
			return
		}
		*path = resolved
	}
	for _, key := range l.keys {
		if !key.isPath && !key.isBackup || !strings.HasPrefix(l.loaded.Source(key.Name), source) {
			continue
		}
		if path := l.fieldOf(key).Addr().Interface().(*string); key.isPath || CheckPath(*path) == nil {
			absolute(key.Name, path)
		} else if err := CheckBackupPath(*path); err != nil {
			l.addProblem("%s %v", key.Name, err)
		}
	}
	if strings.HasPrefix(l.loaded.Source(ListenersKey), source) {
		for i := range l.loaded.Listeners {
			for field, value := range reflect.ValueOf(&l.loaded.Listeners[i].TLS).Elem().Fields() {
				if isPath(field) {
					absolute(fmt.Sprintf("listeners[%d].tls.%s", i, yamlName(field)), value.Addr().Interface().(*string))
				}
			}
		}
	}
	if strings.HasPrefix(l.loaded.Source("audit.syslog"), source) {
		if socket, is := strings.CutPrefix(l.loaded.Audit.Syslog, "unix:"); is {
			absolute("audit.syslog", &socket)
			l.loaded.Audit.Syslog = "unix:" + socket
		}
	}
}

// deriveDefaults fills in the unset keys whose defaults depend on other keys or on the host.
func (l *loader) deriveDefaults() {
	c := &l.loaded.Config
	if c.DataDir != "" {
		if dir, err := filepath.Abs(c.DataDir); err == nil {
			c.DataDir = dir
		}
	}
	if c.Admin.Socket == "" && c.DataDir != "" {
		c.Admin.Socket = filepath.Join(c.DataDir, "admin.sock")
		l.loaded.sources["admin.socket"] = "derived from data_dir"
	}
	if c.Node.ID == "" {
		if host, err := os.Hostname(); err == nil {
			host, _, _ = strings.Cut(strings.ToLower(host), ".")
			c.Node.ID = host
			l.loaded.sources["node.id"] = "derived from the host's name"
		}
	}
	if c.Mesh.Advertise == "" {
		l.deriveAdvertise()
	}
	c.setListenerDefaults()
}

func (c *Config) setListenerDefaults() {
	for i := range c.Listeners {
		c.Listeners[i].setDefaults(i, c.Listeners)
	}
}

// deriveAdvertise derives mesh.advertise from mesh.listen. If that fails, the key stays empty, because only
// the commands that open the mesh port need it (see CheckMesh).
func (l *loader) deriveAdvertise() {
	c := &l.loaded.Config
	listen, err := net.ResolveTCPAddr("tcp", c.Mesh.Listen)
	if err != nil || listen.Port == 0 {
		return
	}
	if address, err := advertiseAddress(listen); err == nil {
		c.Mesh.Advertise = address
		l.loaded.sources["mesh.advertise"] = "derived from mesh.listen"
	}
}

// setDefaults fills in the unset keys of l, which is all[n], including a unique name.
func (l *Listener) setDefaults(n int, all []Listener) {
	l.Identity = cmp.Or(l.Identity, IdentityNone)
	if l.Secure() {
		l.TLS.MinVersion = cmp.Or(l.TLS.MinVersion, "1.2")
	}
	if l.Web() {
		l.Path = cmp.Or(l.Path, "/mqtt")
	}
	if l.Name != "" {
		return
	}
	_, port, _ := net.SplitHostPort(l.Address)
	l.Name = l.Kind + "-" + port
	for i, other := range all {
		if i != n && other.Name == l.Name {
			l.Name = fmt.Sprintf("%s-%s-%d", l.Kind, port, n+1)
		}
	}
}

// splitList splits text at separator, trims the elements and drops empty ones.
func splitList(text, separator string) []string {
	var parts []string
	for part := range strings.SplitSeq(text, separator) {
		if part = strings.TrimSpace(part); part != "" {
			parts = append(parts, part)
		}
	}
	return parts
}

// didYouMean returns the suffix that suggests name in an error message, or "" if name is empty.
func didYouMean(name string) string {
	if name == "" {
		return ""
	}
	return fmt.Sprintf(": did you mean %s?", name)
}
