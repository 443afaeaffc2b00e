package cli

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/datadir"
)

// Configuration holds a command's configuration flags and environment, and loads the node configuration.
type Configuration struct {
	File  string
	flags map[string][]string
	env   []string
}

// configKeys saves a copy of the keys for each command.
var configKeys = sync.OnceValue(config.Keys)

// ConfigFlags adds --config and a flag for every configuration key to cmd. The flags of keys for which shown
// returns false are hidden from the help.
func (a *Console) ConfigFlags(cmd *cobra.Command, shown func(key string) bool) *Configuration {
	s := &Configuration{flags: map[string][]string{}, env: a.Env}
	cmd.PersistentFlags().StringVar(&s.File, "config", "", "configuration file (default mqcluster.yaml in the data directory, or "+config.PackagedFile+")")
	_ = cmd.MarkPersistentFlagFilename("config", "yaml", "yml")
	for _, key := range configKeys() {
		if !shown(key.Name) && !a.mayUseFlag(key.Flag) {
			continue // Defining all hidden flags of all commands would take longer than most commands do.
		}
		// The text is only recorded here. config.Load validates it together with the other sources.
		kind, set := "value", func(text string) error { s.flags[key.Name] = []string{text}; return nil }
		if key.List {
			kind, set = "list", func(text string) error { s.flags[key.Name] = append(s.flags[key.Name], text); return nil }
		}
		cmd.PersistentFlags().Var(flagValue{kind, func() string { return key.Default }, set}, key.Flag, key.Help)
		if !shown(key.Name) {
			_ = cmd.PersistentFlags().MarkHidden(key.Flag)
		}
	}
	_ = cmd.MarkPersistentFlagDirname("data-dir")
	return s
}

// IsMainKey reports whether a configuration key is one that most nodes set, and so is shown in the help.
func IsMainKey(key string) bool {
	switch key {
	case "data_dir", "node.id", "node.zone", "cluster.name", "server_names", "health.listen", "api.listen",
		"bootstrap.peers", "bootstrap.secret_file", config.ListenersKey:
		return true
	}
	return strings.HasPrefix(key, "mesh.") || strings.HasPrefix(key, "log.")
}

// KeysHint is appended to the help of a command that accepts every configuration key as a flag.
const KeysHint = `

Every key of the configuration file is also a flag and an environment variable;
mqcluster config keys lists them.`

// Load merges the flags, the environment, the file and the defaults, and validates the result.
func (s *Configuration) Load() (*config.Loaded, error) {
	return config.Load(config.Input{Flags: s.flags, Env: s.env, File: s.File, Packaged: config.PackagedFile})
}

// LoadNode is like Load, but also checks the mesh address, for commands that create or run a node.
func (s *Configuration) LoadNode() (*config.Loaded, error) {
	config, err := s.Load()
	if err != nil {
		return nil, err
	}
	return config, config.CheckMesh()
}

// LoadNewNode is like LoadNode, for commands that create a node which the package's service may start later.
func (s *Configuration) LoadNewNode() (*config.Loaded, error) {
	config, err := s.LoadNode()
	if err != nil || datadir.Dir(config.DataDir).Initialised() {
		return config, err
	}
	return config, config.CheckService()
}

// DevDataDir is the default data directory of mqcluster dev, below the working directory.
const DevDataDir = "dev-data"

// hasOnlyDevNode reports whether no node was named, the default data directory has none, and DevDataDir has one.
func (s *Configuration) hasOnlyDevNode() bool {
	cfg, err := s.Load()
	if err != nil || !cfg.Derived("data_dir") || !cfg.Derived("admin.socket") || cfg.File != "" && !cfg.Packaged {
		return false
	}
	_, err = os.Stat(filepath.Join(cfg.DataDir, "node.json"))
	return errors.Is(err, fs.ErrNotExist) && datadir.Dir(DevDataDir).Initialised()
}

// FallBackToDevNode selects the node of mqcluster dev if there is no other. It is only for commands that change nothing.
func (s *Configuration) FallBackToDevNode() {
	if s.hasOnlyDevNode() {
		s.flags["data_dir"] = []string{DevDataDir}
	}
}

// FlagKeys returns the sorted keys that were set by flags, except those that only select the node to call.
func (s *Configuration) FlagKeys() (keys []string) {
	for name := range s.flags {
		if name != "data_dir" && name != "admin.socket" {
			keys = append(keys, name)
		}
	}
	slices.Sort(keys)
	return keys
}

// lookup returns a key's value from the flags or else the environment, without reading the file.
func (s *Configuration) lookup(name string) string {
	for _, key := range configKeys() {
		if key.Name != name {
			continue
		}
		if values := s.flags[name]; len(values) > 0 {
			return values[0]
		}
		for _, variable := range s.env {
			if value, found := strings.CutPrefix(variable, key.Env+"="); found {
				return value
			}
		}
	}
	return ""
}
