package installer

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/mqcluster/mqcluster/config"
)

// The ports of every node.
const (
	meshPort   = "7883"
	clientPort = "8883"
	apiPort    = "9443"
	healthPort = "9883"
)

// leaseMargin is how much longer than a pause the lease must last, so that the paused node keeps its clients.
const leaseMargin = 2 * time.Second

// minHosts is the smallest cluster that survives the loss of a host.
const minHosts = 3

// site is what the operator wants: the variables of deploy/terraform/roots/servers.
type site struct {
	Hosts       map[string]string `yaml:"hosts"`
	Address     string            `yaml:"address"` // empty if the site has its own load balancer
	ServerNames []string          `yaml:"server_names"`
	Balancers   []string          `yaml:"balancers"`
	Zones       map[string]string `yaml:"zones"`
	Witness     string            `yaml:"witness"`
	Settings    map[string]any    `yaml:"settings"`
	Backup      map[string]any    `yaml:"backup"`
	Webhook     map[string]any    `yaml:"alarm_webhook"`

	ToleratedPause string `yaml:"tolerated_pause"` // empty for the default
	AllowLockout   bool   `yaml:"allow_lockout"`
	// UnknownVariables are set in the module's tfvars files, but are none of its variables.
	UnknownVariables []string `yaml:"unknown_variables"`

	// files maps the name of each file on the hosts to its path on the operator's machine.
	files map[string]string
	// hostFiles has the absolute paths, by their keys.
	hostFiles map[string]string
	pause     time.Duration
}

var namePattern = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]*$`)

// parseSite decodes and validates a site. The JSON is read as YAML, so that integers stay integers.
func parseSite(text []byte) (*site, error) {
	s := &site{files: map[string]string{}, hostFiles: map[string]string{}, pause: DefaultPause}
	if err := yaml.Unmarshal(text, s); err != nil {
		return nil, fmt.Errorf("a variable has the wrong type: %w", err)
	}
	if s.Settings == nil {
		s.Settings = map[string]any{}
	}
	problems := []error{s.validate()}
	for key, section := range map[string]map[string]any{"backup": s.Backup, "alarms.webhook": s.Webhook} {
		if section != nil {
			problems = append(problems, set(s.Settings, key, section))
		}
	}
	s.collectFiles("", s.Settings)
	return s, errors.Join(problems...)
}

func (s *site) validate() error {
	var problems []error
	check := func(ok bool, format string, args ...any) {
		if !ok {
			problems = append(problems, fmt.Errorf(format, args...))
		}
	}
	check(len(s.Hosts) >= minHosts, "hosts has %d entries, but a cluster needs %d to survive the loss of one", len(s.Hosts), minHosts)
	owners := map[string]string{}
	if s.Address != "" {
		_, err := ParseIPv4(s.Address)
		check(err == nil, "address: %v", err)
		owners[s.Address] = "the floating address"
	}
	for _, name := range s.names() {
		_, err := ParseIPv4(s.Hosts[name])
		check(err == nil, "host %s: %v", name, err)
		check(config.ValidNodeID(name), "the host name %q may have only lower-case letters, digits and hyphens, because it becomes the node ID", name)
		check(owners[s.Hosts[name]] == "", "host %s and %s are both %s: give each its own address", name, owners[s.Hosts[name]], s.Hosts[name])
		owners[s.Hosts[name]] = "host " + name
	}
	for name := range s.Zones {
		check(s.Hosts[name] != "", "zones names %s, which is not in hosts", name)
	}
	check(s.Witness == "" || s.Hosts[s.Witness] != "", "witness names %s, which is not in hosts", s.Witness)
	for _, network := range s.Balancers {
		_, err := netip.ParsePrefix(network)
		check(err == nil, "balancers has %q, which is not a network such as 10.0.0.20/32", network)
	}
	if s.ToleratedPause != "" {
		var err error
		s.pause, err = time.ParseDuration(s.ToleratedPause)
		check(err == nil, "tolerated_pause is %q, which is not a time such as 3s", s.ToleratedPause)
		if err == nil {
			problems = append(problems, CheckPause(s.pause))
		}
	}
	return errors.Join(problems...)
}

func (s *site) names() []string { return slices.Sorted(maps.Keys(s.Hosts)) }

// servers returns the hosts whose nodes take clients.
func (s *site) servers() (all []server) {
	for _, name := range s.names() {
		if name != s.Witness {
			all = append(all, server{name, netip.MustParseAddr(s.Hosts[name])})
		}
	}
	return all
}

// sharesAddress reports whether a host is to run HAProxy and keepalived.
func (s *site) sharesAddress(name string) bool {
	return s.Address != "" && s.Hosts[name] != "" && name != s.Witness
}

// filesDir is the directory of the copied files, relative to the configuration file.
const filesDir = "files"

// collectFiles notes the relative paths in a value, which are files on the operator's machine, and replaces them with
// the paths of their copies. It also deletes the null values that Terraform writes for unset attributes.
func (s *site) collectFiles(prefix string, value any) {
	switch value := value.(type) {
	case []any:
		for i, item := range value {
			s.collectFiles(prefix+itemName(i, item)+".", item)
		}
	case map[string]any:
		for key, item := range value {
			local, _ := item.(string)
			switch {
			case item == nil:
				delete(value, key)
			case strings.HasSuffix(key, "file") && path.IsAbs(local):
				s.hostFiles[prefix+key] = local
			case strings.HasSuffix(key, "file") && local != "" && namePattern.MatchString(prefix+key):
				s.files[prefix+key], value[key] = local, path.Join(filesDir, prefix+key)
			default:
				s.collectFiles(prefix+key+".", item)
			}
		}
	}
}

var notInNames = regexp.MustCompile(`[^a-z0-9.]`)

// itemName names a listener by its address. A running node reads its files again when they change, so a name from the
// position would give it the certificate of a listener that is inserted before its own.
func itemName(position int, item any) string {
	section, _ := item.(map[string]any)
	if address, ok := section["address"].(string); ok {
		return "at" + notInNames.ReplaceAllString(strings.ToLower(address), "-")
	}
	return strconv.Itoa(position)
}

// lookup returns the value of a dotted key, or nil.
func lookup(section map[string]any, key string) any {
	first, rest, nested := strings.Cut(key, ".")
	if !nested {
		return section[key]
	}
	inner, _ := section[first].(map[string]any)
	return lookup(inner, rest)
}

// set sets a dotted key that must not have a value yet.
func set(settings map[string]any, key string, value any) error {
	section, parts := settings, strings.Split(key, ".")
	last := parts[len(parts)-1]
	for _, part := range parts[:len(parts)-1] {
		if section[part] == nil {
			section[part] = map[string]any{}
		}
		inner, ok := section[part].(map[string]any)
		if !ok {
			return fmt.Errorf("settings.%s must be a map", part)
		}
		section = inner
	}
	if section[last] != nil {
		return fmt.Errorf("settings must not have %s, because the module or one of its variables sets it", key)
	}
	section[last] = value
	return nil
}

const configComment = "# " + marker + " for terraform apply, which overwrites any change. Use the variable settings instead.\n"

// nodeConfig returns the text of a host's mqcluster.yaml. passFile is the default of ca.pass_file, or empty.
func (s *site) nodeConfig(name, passFile string) (string, error) {
	text, err := yaml.Marshal(s.Settings)
	settings := map[string]any{} // This is a deep copy.
	if err := errors.Join(err, yaml.Unmarshal(text, &settings)); err != nil {
		return "", err
	}
	addr := s.Hosts[name]
	names := slices.Concat([]string{s.Address}, s.ServerNames, []string{addr})
	names = slices.DeleteFunc(names, func(n string) bool { return n == "" })
	owned := map[string]any{
		"data_dir": dataDir, "admin.socket": adminSocket, "node.id": name, "node.zone": s.Zones[name], "server_names": names,
		"mesh.listen": addr + ":" + meshPort, "mesh.advertise": addr + ":" + meshPort, "health.listen": addr + ":" + healthPort,
	}
	problems := []error{s.bindListeners(settings, addr)}
	for _, key := range slices.Sorted(maps.Keys(owned)) {
		problems = append(problems, set(settings, key, owned[key]))
	}
	if settings["bootstrap"] != nil || lookup(settings, "mesh.members_file") != nil {
		problems = append(problems, errors.New("settings must not have bootstrap or mesh.members_file, because the module adds and removes the nodes"))
	}
	// The wildcard includes the floating address, so the dashboard needs no load balancer and sees the browsers' addresses.
	_ = set(settings, "api.listen", "0.0.0.0:"+apiPort) // These are defaults, which a value in settings overrides.
	if passFile != "" {
		_ = set(settings, "ca.pass_file", passFile)
	}
	if s.pause > DefaultPause {
		_ = set(settings, "raft.lease", (s.pause + leaseMargin).String())
	}
	if name == s.Witness {
		delete(settings, "backup") // Its link is the narrowest.
	}
	text, err = yaml.Marshal(settings)
	return configComment + string(text), errors.Join(append(problems, err)...)
}

// ipv6Warnings names the listeners that ask for IPv6, which bindListeners does not give them.
func (s *site) ipv6Warnings() (all []string) {
	listeners, _ := s.Settings["listeners"].([]any)
	for _, item := range listeners {
		l, _ := item.(map[string]any)
		if address, _ := l["address"].(string); strings.HasPrefix(address, "[::]:") {
			all = append(all, "the listener "+address+" takes only IPv4 clients, at the addresses in hosts and address")
		}
	}
	return all
}

// bindListeners gives each listener with a wildcard address the host's own, and lets it accept the load balancers.
func (s *site) bindListeners(settings map[string]any, addr string) error {
	if settings["listeners"] == nil {
		settings["listeners"] = []any{map[string]any{"kind": "tls", "address": ":" + clientPort, "tls": map[string]any{"require_client_cert": true}}}
	}
	proxies := slices.Clone(s.Balancers)
	if s.Address != "" {
		for _, server := range s.servers() {
			proxies = append(proxies, server.addr.String()+"/32")
		}
	}
	hasMain := false
	listeners, _ := settings["listeners"].([]any)
	for _, item := range listeners {
		l, _ := item.(map[string]any)
		address, _ := l["address"].(string)
		host, port, err := net.SplitHostPort(address)
		if err != nil || !isWildcard(host) {
			continue
		}
		if l["proxy_from"] != nil {
			return errors.New("a listener in settings must not have proxy_from: use the variable balancers")
		}
		l["address"], l["proxy_from"] = net.JoinHostPort(addr, port), proxies
		hasMain = hasMain || port == clientPort && l["kind"] == "tls"
	}
	if !hasMain {
		return errors.New(`settings.listeners must include one with kind "tls" and address ":8883"`)
	}
	return nil
}
