package mosquitto

import (
	"path"
	"slices"
	"strings"
)

// Plugin is a module that mosquitto.conf loads, with its plugin_opt_* and auth_opt_* settings.
type Plugin struct {
	Name    string // set only by plugin_load
	Path    string
	Options map[string]string
}

// The plugins of Mosquitto 2 that the importer knows, each identified by a part of its file name.
const (
	moduleDynsec    = "dynamic_security"
	modulePasswords = "password_file"
	moduleACL       = "acl_file"
	moduleSQLite    = "persist_sqlite"
)

// nonACLModules lists Mosquitto's own plugins that do not affect topic permissions.
var nonACLModules = []string{moduleSQLite, modulePasswords, "sparkplug_aware", "message_timestamp", "client_properties", "connection_state"}

// isModule reports whether the plugin's file name identifies it as this one of Mosquitto's own modules.
func (p Plugin) isModule(module string) bool {
	return strings.Contains(strings.ReplaceAll(path.Base(p.Path), "-", "_"), "mosquitto_"+module)
}

// Dynsec reports whether this is the dynamic-security plugin, and returns the path of its JSON file.
func (p Plugin) Dynsec() (file string, ok bool) {
	return p.Options["config_file"], strings.Contains(path.Base(p.Path), moduleDynsec)
}

// IsUnknown reports whether the plugin may affect permissions in a way that the importer cannot read.
func (p Plugin) IsUnknown() bool {
	if file, ok := p.Dynsec(); ok {
		return file == ""
	}
	if p.isModule(moduleACL) {
		return p.Options[moduleACL] == ""
	}
	return !slices.ContainsFunc(nonACLModules, p.isModule)
}

// adoptPluginFiles fills an empty PasswordFile or ACLFile from the options of Mosquitto 2.1's plugin for it.
func (s *Security) adoptPluginFiles() {
	for _, p := range s.Plugins {
		if p.isModule(modulePasswords) && s.PasswordFile == "" {
			s.PasswordFile = p.Options[modulePasswords]
		}
		if p.isModule(moduleACL) && s.ACLFile == "" {
			s.ACLFile = p.Options[moduleACL]
		}
	}
}

func isPluginOption(name string) bool {
	return strings.HasPrefix(name, "auth_opt_") || strings.HasPrefix(name, "plugin_opt_")
}

// addPlugin records a plugin, to which the next option lines belong, and returns its verdict and reason.
func (p *confParser) addPlugin(name, file string) (Plugin, Verdict, string) {
	plugin := Plugin{Name: name, Path: file, Options: map[string]string{}}
	p.plugins = append(p.plugins, plugin)
	switch _, dynsec := plugin.Dynsec(); {
	case dynsec:
		return plugin, Taken, "the plugin's clients, groups and roles are imported; see the report lines for its file"
	case plugin.isModule(modulePasswords), plugin.isModule(moduleACL):
		return plugin, Taken, "the plugin's file is read; see the report lines for that file"
	case plugin.isModule(moduleSQLite):
		return plugin, NotSupported, "retained messages, sessions and queues in the plugin's SQLite database are not imported: publish the retained messages again, and have clients subscribe again"
	case strings.Contains(plugin.Path, "go-auth"):
		return plugin, NotSupported, "mosquitto plugins cannot be loaded: configure auth.sources to query the same directory or service, or use mqcluster move to import passwords from the plugin's database as users log in"
	case plugin.isModule("sparkplug_aware"):
		return plugin, NotSupported, "mosquitto plugins cannot be loaded: run mqcluster setting set sparkplug.aware on"
	case !plugin.IsUnknown():
		return plugin, NotSupported, "mosquitto plugins cannot be loaded: this one does not affect permissions"
	}
	return plugin, NotSupported, "mosquitto plugins cannot be loaded: recreate its users with mqcluster user add and its permissions with mqcluster acl add"
}

func (p *confParser) handlePlugin(value string) (Verdict, string) {
	one, v, why := p.addPlugin("", value)
	s := p.security()
	s.Plugins = append(s.Plugins, one)
	return v, why
}

func (p *confParser) handleGlobalPlugin(value string) (Verdict, string) {
	one, v, why := p.addPlugin("", value)
	p.global.Plugins = append(p.global.Plugins, one)
	return v, why
}

// handlePluginLoad handles "plugin_load NAME PATH", which loads a plugin for listeners to use by name.
func (p *confParser) handlePluginLoad(value string) (Verdict, string) {
	name, file, _ := strings.Cut(value, " ")
	_, v, why := p.addPlugin(name, strings.TrimSpace(file))
	return v, why
}

// handlePluginUse attaches a plugin that an earlier plugin_load line named to the current listener.
func (p *confParser) handlePluginUse(value string) (Verdict, string) {
	i := slices.IndexFunc(p.plugins, func(one Plugin) bool { return one.Name == value })
	if i < 0 || value == "" {
		return NotSupported, "no earlier plugin_load line has this name: mosquitto also rejects this line; correct it"
	}
	p.current.Security.Plugins = append(p.current.Security.Plugins, p.plugins[i])
	return NotNeeded, "users and permissions are cluster-wide; see the plugin_load line"
}

func (p *confParser) setPluginOption(name, value string) (Verdict, string) {
	if len(p.plugins) == 0 {
		return NotNeeded, "no plugin line precedes this option: mosquitto rejects it"
	}
	last := p.plugins[len(p.plugins)-1]
	_, key, _ := strings.Cut(name, "_opt_")
	last.Options[key] = value
	if _, ok := last.Dynsec(); ok && key == "config_file" || last.isModule(key) && (key == modulePasswords || key == moduleACL) {
		p.noteKey = FileKey(value)
		return Taken, "the file is read; see the report lines for that file"
	}
	return NotSupported, "this option belongs to a plugin that cannot be loaded"
}
