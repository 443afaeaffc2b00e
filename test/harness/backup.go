//go:build linux

package harness

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// Backup is the part of backup -o json and restore --dry-run -o json that the tests
// read.
type Backup struct {
	ClusterID string `json:"cluster_id"`
	Index     uint64 `json:"index"`
	Size      int64  `json:"size"`
	Contents  struct {
		Sessions  int `json:"sessions"`
		Connected int `json:"connected"`
		Retained  int `json:"retained"`
		Messages  int `json:"messages"`
		Sending   int `json:"qos2_sending"`
		Receiving int `json:"qos2_receiving"`
	} `json:"contents"`
}

// Vault is where a test keeps backups and the key that opens them.
type Vault struct {
	T                   *testing.T
	Dir, Key, Recipient string
}

func NewVault(t *testing.T) *Vault {
	t.Helper()
	v := &Vault{T: t, Dir: t.TempDir()}
	v.Key = filepath.Join(v.Dir, "key")
	out, err := Command(t, "", "backup", "keygen", v.Key)
	setup.Must(t, err)
	v.Recipient = strings.TrimSpace(out)
	return v
}

// Take has a node make a backup.
func (v *Vault) Take(n *Node, name string, flags ...string) (path string, b Backup) {
	v.T.Helper()
	path = filepath.Join(v.Dir, name)
	out := n.CLI(append([]string{"backup", path, "--recipient", v.Recipient, "-o", "json"}, flags...)...)
	setup.Must(v.T, json.Unmarshal([]byte(out), &b))
	return path, b
}

// Restore makes a new cluster of one node out of a backup.
func (v *Vault) Restore(path string, flags ...string) *Cluster {
	v.T.Helper()
	c := EmptyCluster(v.T, Options{})
	n := c.Add()
	n.Rename("r1") // no node of the old cluster
	args := append([]string{"restore", path, "--key-file", v.Key}, n.AllFlags(flags)...)
	if out, err := Command(v.T, "", args...); err != nil {
		v.T.Fatalf("restore: %v\n%s", err, out)
	}
	n.Restart()
	c.Trust()
	return c
}

// QueuedPayloads are the payloads that a session gets when its client comes back.
func QueuedPayloads(t *testing.T, n *Node, client string, want int) (out []string) {
	t.Helper()
	c := n.Connect(Persistent(client, 3600))
	if !c.Present {
		t.Errorf("%s has no session on %s", client, n.ID)
	}
	for _, m := range c.Messages(want, Patience) {
		out = append(out, string(m.Payload))
	}
	c.Quiet(QuietTime)
	c.Disconnect(0)
	return out
}

// RecordSegments has the history plant record messages 0 to 12, in three segments and the head.
func RecordSegments(t *testing.T, n *Node) {
	t.Helper()
	n.CLI("history", "set", "plant", "plant/#", "--max-bytes", "1MiB")
	n.AllowReplay()
	PublishBulk(n.Connect(Clean("pub")), 0, 13)
	AwaitSegments(t, 3, n)
}

func (v *Vault) WantWholeHistory(file string) {
	v.T.Helper()
	if first, gaps := ReplayBulk(v.Restore(file).Nodes[0], 12); first != 0 || gaps != 0 {
		v.T.Errorf("restored from %s, the replay starts at %d and has %d gaps", file, first, gaps)
	}
}

// Schedule returns the flags of a node that backs up into dir.
func (v *Vault) Schedule(dir string) []string {
	return []string{"--backup.directory", dir, "--backup.recipient", v.Recipient}
}

// AwaitFile waits for a file of the vault, and returns the last one that matches.
func (v *Vault) AwaitFile(pattern string) string {
	v.T.Helper()
	var all []string
	Await(v.T, Patience, func() bool {
		all, _ = filepath.Glob(filepath.Join(v.Dir, pattern))
		return len(all) > 0
	}, func() string { return "there is no backup " + pattern })
	return all[len(all)-1]
}

// JoinWith adds a node that has flags of its own.
func (c *Cluster) JoinWith(flags ...string) *Node {
	c.T.Helper()
	first, n := c.Nodes[0], c.Add()
	token := strings.TrimSpace(first.CLI("token", "create", "--quiet"))
	_, err := Command(c.T, "", append([]string{"join", first.Advertise, "--token", token}, n.AllFlags(flags)...)...)
	setup.Must(c.T, err)
	n.Restart()
	return n
}

// AwaitBackupAlarm waits until the overview of every running node has the words, or with ""
// nothing about backups. Status and doctor must agree.
func (c *Cluster) AwaitBackupAlarm(words string) {
	c.T.Helper()
	for _, n := range c.Running() {
		var text string
		Await(c.T, Patience, func() bool {
			text = n.Alarms(c.T)
			return strings.Contains(text, words) && (words != "" || !strings.Contains(text, "backup"))
		}, func() string { return fmt.Sprintf("want the alarm %q on %s, got:\n%s", words, n.ID, text) })
	}
	if n := c.Running()[0]; words != "" {
		Says(c.T, n.CLI("status"), words)
		Says(c.T, fmt.Sprint(n.Doctor()), words)
	}
}

func CertificatesOnly(n *Node) []string {
	return []string{"--drain.delay", "0s", "--listener", "tls,require_client_cert=true,identity=cn,address=" + n.TLS}
}
