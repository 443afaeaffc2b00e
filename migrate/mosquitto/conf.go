package mosquitto

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"
)

// Files is the file system from which ParseConfig reads mosquitto.conf and the files that it includes.
type Files interface {
	// ReadFile returns the text of a file, as package textfile decodes it.
	ReadFile(name string) ([]byte, error)
	// List returns the names of the files in a directory, without the directory.
	List(dir string) ([]string, error)
}

// Config holds the settings of mosquitto.conf that have an equivalent in mqcluster. A number that the file
// does not set is -1, and a string is empty.
type Config struct {
	Listeners []Listener
	// PerListener is per_listener_settings: each listener has its own Security instead of the global one.
	PerListener bool
	Bridges     []Bridge
	Persistence bool
	// Database is the path of the persistence file.
	Database string
	Limits   Limits
	Syslog   bool
	Debug    bool
	// KnownSettings counts the lines with a recognised setting. If it is 0, the file is not a Mosquitto configuration.
	KnownSettings int
	// Incomplete is set if an included file or directory could not be read, so that any setting may be missing.
	Incomplete bool
}

// Limits holds the broker-wide limits of mosquitto.conf. A number that the file does not set is -1.
type Limits struct {
	MaxInflight, MaxKeepAlive, MaxPacketSize int // messages, seconds, bytes
	MaxQueuedMessages, MaxQueuedBytes        int // 0 means no limit
	QueueQoS0                                bool
	PacketSizeCapped                         bool // MaxPacketSize was lowered to the most that a node supports
	PersistentExpiration                     int  // seconds
}

// Security holds the authentication and authorisation settings of a listener.
type Security struct {
	// AnonymousSet is true if the file sets AllowAnonymous. Otherwise that has the default of Mosquitto 2.
	AllowAnonymous, AnonymousSet bool
	PasswordFile, ACLFile        string
	Plugins                      []Plugin
}

func (s *Security) setAnonymous(on bool) { s.AllowAnonymous, s.AnonymousSet = on, true }

// Listener holds the settings of one Mosquitto port or Unix socket.
type Listener struct {
	File string
	Line int // where the listener is defined; 0 for Mosquitto's default listener
	Port int
	Host string
	// Interface is the value of bind_interface.
	Interface string
	Unix      string // the path of a Unix socket, used instead of Port
	// Local is set if the file configures no listener, in which case Mosquitto listens on loopback only.
	Local          bool
	WebSocket      bool
	HTTP           bool // serves Mosquitto's API and dashboard, not MQTT clients
	CertFile       string
	KeyFile        string
	CAFile         string
	CRLFile        string
	RequireCert    bool
	IdentityAsUser bool
	SubjectAsUser  bool
	UserAsClientID bool
	PSK            bool
	MinTLS         string // 1.2 or 1.3
	Ciphers        []string
	Origins        []string
	OriginsSet     bool // websockets_origin is set; otherwise Mosquitto allows any origin
	MaxConnections int
	MountPoint     string // the prefix of all topics and filters of its clients
	Security       Security
}

// These limits reject input that is too large to be a real configuration.
const (
	maxSettings = 1 << 20
	maxIncluded = 1000 // files
)

// ParseConfig parses mosquitto.conf and its includes, and returns a note for each line that is not blank or a
// comment. An unreadable include only gets a note, whereas an unreadable or oversized main file is an error.
func ParseConfig(file string, files Files) (*Config, []Note, error) {
	p := &confParser{files: files, cfg: &Config{Limits: Limits{MaxInflight: -1, MaxKeepAlive: -1, MaxPacketSize: -1, MaxQueuedMessages: -1, MaxQueuedBytes: -1, PersistentExpiration: -1}}, databaseFile: "mosquitto.db"}
	p.implicit = &Listener{File: file, Port: 1883, MaxConnections: -1}
	p.current = p.implicit
	if err := p.parseFile(file, true); err != nil {
		return nil, nil, err
	}
	p.finish()
	return p.cfg, p.notes, nil
}

// confParser holds the state of ParseConfig. Its handlers apply one setting, and return a verdict and reason.
type confParser struct {
	files      Files
	cfg        *Config
	notes      []Note
	file       string
	line       int
	noteKey    string // the Note.Key for the current line
	inMainFile bool
	included   int

	global       Security
	implicit     *Listener // Mosquitto's default listener, which gets the settings before the first "listener"
	useImplicit  bool      // a setting has turned on the default listener
	listeners    []*Listener
	current      *Listener
	bridge       *Bridge
	databaseDir  string
	databaseFile string
	plugins      []Plugin // in file order, including those that no listener uses
}

// security returns the Security that the current line configures: the current listener's, or the global one.
func (p *confParser) security() *Security {
	if p.cfg.PerListener {
		return &p.current.Security
	}
	return &p.global
}

func (p *confParser) parseFile(file string, main bool) error {
	data, err := p.files.ReadFile(file)
	if err != nil {
		return fmt.Errorf("cannot read the configuration: %w", err)
	}
	wasFile, wasLine, wasMain := p.file, p.line, p.inMainFile
	defer func() { p.file, p.line, p.inMainFile = wasFile, wasLine, wasMain }()
	p.file, p.inMainFile = file, main
	for n, line := range numberedLines(data) {
		if strings.TrimSpace(line) == "" || line[0] == '#' {
			continue
		}
		p.line = n
		if len(p.notes) >= maxSettings || len(line) > maxLine {
			return fmt.Errorf("%s:%d: the file is too long to be a mosquitto configuration: check that you specified the right file", file, n)
		}
		// Mosquitto skips spaces before and after the name, but does not treat a tab as a separator.
		name, value, _ := strings.Cut(strings.TrimLeft(line, " "), " ")
		p.noteKey = ""
		v, why, err := p.parseSetting(name, strings.TrimSpace(value))
		if err != nil {
			return err
		}
		note := newNote(file, n, redactSecret(line), v, why)
		note.Key = p.noteKey
		p.notes = append(p.notes, note)
	}
	return nil
}

// parseSetting passes a setting to its handler and returns the verdict and reason. Only includes fail.
func (p *confParser) parseSetting(name, value string) (Verdict, string, error) {
	if name == "include_dir" {
		p.cfg.KnownSettings++
		return p.includeDir(value)
	}
	if isPluginOption(name) {
		p.cfg.KnownSettings++
		v, why := p.setPluginOption(name, value)
		return v, why, nil
	}
	o, ok := options[name]
	switch {
	case strings.HasPrefix(name, "#"):
		return NotNeeded, "a comment must begin in the first column: mosquitto rejects this line", nil
	case !ok && strings.Contains(name, "\t"):
		return NotSupported, "the line has a tab where mosquitto expects a space: mosquitto also rejects this line; correct it", nil
	case !ok:
		return NotSupported, "not a known setting of mosquitto 1.x or 2.x: check what it is used for", nil
	}
	p.cfg.KnownSettings++
	if o.bridge && p.bridge == nil {
		return NotNeeded, "no connection line precedes this setting: mosquitto rejects it", nil
	}
	if o.bridge {
		p.noteKey = p.bridge.NoteKey()
	}
	if p.current == p.implicit && opensImplicitListener[name] && (name != "protocol" || firstWord(value) != "mqtt") {
		p.useImplicit = true
	}
	if o.set == nil {
		return o.verdict, o.why, nil
	}
	v, why := o.set(p, value)
	return v, why, nil
}

// opensImplicitListener lists the settings that make Mosquitto 2.0.11 open its default listener on port 1883
// when they precede the first "listener" line. tls_version is not one of them.
var opensImplicitListener = map[string]bool{
	"bind_address": true, "bind_interface": true, "port": true, "max_connections": true, "max_qos": true,
	"max_topic_alias": true, "mount_point": true, "http_dir": true, "protocol": true, "socket_domain": true,
	"use_username_as_clientid": true, "cafile": true, "capath": true, "certfile": true, "keyfile": true,
	"ciphers": true, "ciphers_tls1.3": true, "crlfile": true, "dhparamfile": true, "require_certificate": true,
	"use_identity_as_username": true, "use_subject_as_username": true, "psk_hint": true, "tls_engine": true,
	"tls_keyform": true, "tls_engine_kpass_sha1": true,
}

// includeDir handles include_dir: it parses the directory's .conf files, in the same order as Mosquitto.
func (p *confParser) includeDir(dir string) (Verdict, string, error) {
	if !p.inMainFile {
		return NotNeeded, "mosquitto reads this setting only in the main file", nil
	}
	names, err := p.files.List(dir)
	if err != nil {
		p.cfg.Incomplete = true
		return NotSupported, "the included directory cannot be read: " + err.Error(), nil
	}
	names = slices.DeleteFunc(slices.Clone(names), func(n string) bool { return len(n) < 6 || !strings.HasSuffix(n, ".conf") })
	slices.SortFunc(names, func(a, b string) int {
		return cmp.Or(cmp.Compare(strings.ToLower(a), strings.ToLower(b)), cmp.Compare(a, b))
	})
	if p.included += len(names); p.included > maxIncluded {
		return 0, "", fmt.Errorf("%s:%d: %d files are included: this is too many for a mosquitto configuration", p.file, p.line, p.included)
	}
	for i, n := range names {
		if err := p.parseFile(path.Join(dir, n), false); err != nil {
			p.cfg.Incomplete = true
			return NotSupported, fmt.Sprintf("%d of %d files were read: %v", i, len(names), err), nil
		}
	}
	return Taken, fmt.Sprintf("%d files were read", len(names)), nil
}

// finish resolves what depends on the whole file: the listeners, their Security and the database path.
func (p *confParser) finish() {
	c := p.cfg
	if p.useImplicit || len(p.listeners) == 0 {
		p.implicit.Local = len(p.listeners) == 0 && !p.useImplicit
		p.listeners = slices.Insert(p.listeners, 0, p.implicit)
	} else if c.PerListener {
		// Settings before the first "listener" line belong to the default listener, which is not opened.
		p.implicit.Security = Security{}
	}
	if p.databaseDir != "" {
		p.databaseFile = path.Join(p.databaseDir, p.databaseFile)
	}
	c.Database = p.databaseFile
	for _, l := range p.listeners {
		if !c.PerListener {
			own := l.Security // set by listener_allow_anonymous and plugin_use
			l.Security = p.global
			if own.AnonymousSet {
				l.Security.AllowAnonymous, l.Security.AnonymousSet = own.AllowAnonymous, true
			}
			l.Security.Plugins = slices.Concat(p.global.Plugins, own.Plugins)
		}
		if s := &l.Security; !s.AnonymousSet {
			s.AllowAnonymous = p.implicit.Local && l == p.implicit
		}
		l.Security.adoptPluginFiles()
		c.Listeners = append(c.Listeners, *l)
	}
}
