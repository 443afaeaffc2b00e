// Package migrate imports the users, permissions and data of a Mosquitto broker. It converts the files that package
// mosquitto parses into a plan, sends the plan to the cluster, and reports what was imported.
package migrate

import (
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/migrate/mosquitto"
)

// Files gives access to the files that mosquitto.conf refers to.
type Files interface {
	mosquitto.Files
	// ReadDatabase returns a persistence file's contents, and the number of trailing zero bytes it omitted.
	ReadDatabase(name string) (data []byte, zeros int64, err error)
	// Path returns where a file is on this machine.
	Path(name string) string
}

// Plan holds everything that an import will send to the cluster, and the lines of its report.
type Plan struct {
	file  string
	files Files
	now   time.Time
	cfg   *mosquitto.Config
	notes []mosquitto.Note

	users     []api.ImportUser
	userIndex map[string]int // user name to index in users
	acls      []api.Acl
	retained  []*mosquitto.Message
	sessions  []api.ImportSession
	bridges   []plannedBridge

	imported map[string]int
	outcomes []mosquitto.Note
	rejected map[string]string // why users, rules and bridges were not imported, by Note.Key

	anonymousRoles []string
	rulesUnread    bool // the ACL or dynamic security file cannot be read
	// denied are the subjects that have no access because their rules were not imported.
	denied map[string]bool
	// notStored has the Note.Key of each user or ACL that the cluster refused, or that was withheld from it.
	notStored map[string]bool

	// The park's plan has another plan for each mount point, with the users and short rules of its listeners.
	// tenants are those without a mountErr. Retained messages, sessions and bridges are all in the park's plan.
	mounts, tenants    []*Plan
	tenant, mountPoint string // empty for the park
	mountErr           error  // why the mount point does not become a tenant
}

func newPlan(file string, files Files, now time.Time) *Plan {
	return &Plan{file: file, files: files, now: now, imported: map[string]int{}, userIndex: map[string]int{}, rejected: map[string]string{}, denied: map[string]bool{}, notStored: map[string]bool{}}
}

// ReadPlan reads mosquitto.conf and the files that it names. It fails if the configuration or the database
// is unusable; any other unreadable file only gets a line in the report.
func ReadPlan(file string, files Files, now time.Time) (*Plan, error) {
	p := newPlan(file, files, now)
	var err error
	if p.cfg, p.notes, err = mosquitto.ParseConfig(file, files); err != nil {
		return nil, err
	}
	if p.cfg.KnownSettings == 0 {
		return nil, fmt.Errorf("%s contains no mosquitto settings, so its users and permissions are unknown and nothing was imported: specify the mosquitto.conf that is in use", file)
	}
	p.splitMounts()
	for _, m := range p.withMounts() {
		if len(m.cfg.Listeners) > 0 {
			m.planAccess()
			m.planOrigins()
			m.planChains()
		}
	}
	p.planTenants()
	p.planBridges()
	if p.cfg.Persistence {
		if err := p.planDatabase(); err != nil {
			return nil, err
		}
	}
	for _, m := range p.withMounts() {
		m.validateAccess()
	}
	p.markRejectedNotes()
	return p, nil
}

func (p *Plan) addNote(v mosquitto.Verdict, text, why string) {
	p.notes = append(p.notes, mosquitto.Note{File: p.file, Text: text, Verdict: v, Why: why})
}

// reportUnreadable marks the report's line about file as not supported, with err and its effect.
func (p *Plan) reportUnreadable(file string, err error, effect string) {
	why := fmt.Sprintf("the file cannot be used, so %s: %v", effect, err)
	if errors.Is(err, fs.ErrNotExist) {
		why = fmt.Sprintf("the file does not exist, so %s: if this is a path inside a container, map it to the directory on this machine, for example with --map /mosquitto=./mosquitto, and import again", effect)
	}
	found := false
	for i := range p.notes {
		if n := &p.notes[i]; n.Key == mosquitto.FileKey(file) {
			n.Verdict, n.Why, found = mosquitto.NotSupported, why, true
		}
	}
	if !found {
		p.addNote(mosquitto.NotSupported, file, why)
	}
}
