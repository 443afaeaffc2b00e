//go:build linux

package fakeaws

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	systemd "github.com/mqcluster/mqcluster/test/support/machine"
)

// machineConfig is what a machine is made of.
type machineConfig struct {
	id, address, role string
	userData          []byte
}

// A machine is a systemd that runs, or has run.
type machine struct {
	machineConfig
	dir         string
	environment []string // of everything that runs on it
	metadata    *http.Server
	*systemd.Machine
}

// metadataPort is where each machine finds its metadata, at its own address.
const metadataPort = 1338

// startMachine boots a machine, and returns when its systemd takes commands.
func (c *Cloud) startMachine(cfg machineConfig) (*machine, error) {
	m := &machine{machineConfig: cfg, dir: filepath.Join(c.cfg.Dir, cfg.id)}
	if err := m.prepare(c); err != nil {
		return nil, fmt.Errorf("prepare a machine: %w", err)
	}
	l, err := net.Listen("tcp", net.JoinHostPort(m.address, strconv.Itoa(metadataPort)))
	if err != nil {
		return nil, fmt.Errorf("listen for the metadata: %w", err)
	}
	m.metadata = &http.Server{Handler: c.metadataOf(m)}
	c.served.Go(func() { _ = m.metadata.Serve(l) })
	m.Machine, err = systemd.Boot(systemd.Config{Dir: m.dir, Image: "/", Name: cfg.id, Target: "machine.target", Await: "basic.target", Env: m.environment})
	if err != nil {
		return nil, errors.Join(err, m.metadata.Close())
	}
	return m, nil
}

// prepare lays out what the machine differs in from this one.
func (m *machine) prepare(c *Cloud) error {
	// Where AWS is, as its own tools take it.
	m.environment = []string{"AWS_ENDPOINT_URL=" + c.URL(), fmt.Sprintf("AWS_EC2_METADATA_SERVICE_ENDPOINT=http://%s:%d", m.address, metadataPort)}
	manager := "[Manager]\nDefaultEnvironment=" + strings.Join(m.environment, " ") + "\n"
	files := map[string]string{
		"units/machine.target": "[Unit]\nDescription=A machine\nRequires=basic.target\nAfter=basic.target\nWants=user-data.service\n",
		// What cloud-init does with it.
		"units/user-data.service":                     "[Unit]\nDescription=User data\n[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/var/lib/cloud/instance/user-data.txt\n",
		"files/var/lib/cloud/instance/user-data.txt":  string(m.userData),
		"files/etc/fstab":                             "",
		"files/etc/systemd/system.conf.d/fake.conf":   manager,
		"files/etc/systemd/journald.conf.d/fake.conf": "[Journal]\nStorage=volatile\nReadKMsg=no\nAudit=no\n",
	}
	for name, text := range files {
		path := filepath.Join(m.dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}
		mode := os.FileMode(0o644)
		if strings.HasSuffix(name, ".txt") {
			mode = 0o755
		}
		if err := os.WriteFile(path, []byte(text), mode); err != nil {
			return err
		}
	}
	return nil
}

// shutDown ends all services in good order, as systemd does before a machine is
// switched off, and then the machine.
func (m *machine) shutDown() {
	if m.Running() {
		_, _ = m.Run("systemctl", "start", "--job-mode=replace-irreversibly", "shutdown.target", "umount.target")
	}
	m.kill()
}

// kill ends everything of the machine at once, and returns when it has.
func (m *machine) kill() {
	if err := m.Kill(); err != nil {
		fmt.Fprintln(os.Stderr, "fakeaws:", err)
	}
	_ = m.metadata.Close()
}

// remove takes the machine's own disk away.
func (m *machine) remove() { _ = os.RemoveAll(m.dir) }

// metadataOf is the metadata service of a machine, version 2 only.
func (c *Cloud) metadataOf(m *machine) http.Handler {
	const session = "metadata-session-of-"
	mux := http.NewServeMux()
	mux.HandleFunc("PUT /latest/api/token", func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-aws-ec2-metadata-token-ttl-seconds") == "" {
			w.WriteHeader(http.StatusBadRequest)
			return
		}
		fmt.Fprint(w, session+m.id)
	})
	answer := func(pattern string, text func(*http.Request) string) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("X-aws-ec2-metadata-token") != session+m.id {
				w.WriteHeader(http.StatusUnauthorized)
				return
			}
			fmt.Fprint(w, text(r))
		})
	}
	answer("GET /latest/meta-data/iam/security-credentials/{$}", func(*http.Request) string { return m.role })
	answer("GET /latest/meta-data/iam/security-credentials/{role}", func(r *http.Request) string {
		c.mu.Lock()
		defer c.mu.Unlock()
		key := "ASIA" + strings.ToUpper(strings.TrimPrefix(m.id, "i-"))
		cred := credential{secret: "secret/of+" + m.id, session: "session/of+" + m.id + "==", role: m.role}
		c.secrets[key] = cred
		text, _ := json.MarshalIndent(map[string]string{"Code": "Success", "Type": "AWS-HMAC", "AccessKeyId": key, "SecretAccessKey": cred.secret, "Token": cred.session}, "", "  ")
		return string(text)
	})
	return mux
}

// Journal is what the units of a machine have said.
func (c *Cloud) Journal(address string, units ...string) string {
	command := []string{"journalctl", "--no-pager", "-n", "80", "-o", "cat"}
	for _, u := range units {
		command = append(command, "-u", u)
	}
	out, err := c.Run(address, command...)
	if err != nil {
		return err.Error()
	}
	return out
}

// A Machine is a machine as tests see it.
type Machine struct {
	ID, Name, Address, State, Zone, Group, UserData string
}

// Machines lists those that are not terminated, by their names.
func (c *Cloud) Machines() (out []Machine) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, i := range c.all("machine") {
		if i.text("state") == "terminated" {
			continue
		}
		place, _ := i["placement"].(record)
		text, _ := base64.StdEncoding.DecodeString(i.text("userData"))
		out = append(out, Machine{ID: i.text("instanceId"), Name: nameTag(i), State: i.text("state"), Zone: place.text("availabilityZone"), Group: place.text("groupName"),
			Address: c.machines[i.text("instanceId")].address, UserData: string(text)})
	}
	slices.SortFunc(out, func(a, b Machine) int { return strings.Compare(a.Name, b.Name) })
	return out
}

// Run runs a command on the machine at an address, its own or its public one, as root,
// and returns what it printed. It blocks until the command has ended.
func (c *Cloud) Run(address string, command ...string) (string, error) {
	c.mu.Lock()
	for _, a := range c.of("address", "publicIp", address) {
		address = a.text("privateIpAddress")
	}
	var found *machine
	for _, m := range c.machines {
		if m.address == address && m.Running() {
			found = m
		}
	}
	c.mu.Unlock()
	if found == nil {
		return "", fmt.Errorf("no machine runs at %s", address)
	}
	return found.Run(command...)
}

// Kill is the sudden end of a machine, as by a broken power supply.
func (c *Cloud) Kill(id string) {
	c.mu.Lock()
	m := c.machines[id]
	c.mu.Unlock()
	m.kill()
}
