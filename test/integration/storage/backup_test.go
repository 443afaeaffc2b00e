//go:build linux

package storage

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
	"github.com/mqcluster/mqcluster/test/support/transcript"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
)

// TestBackup takes a backup of a cluster under load, and restores it to another one:
// sessions, queues, in-flight QoS 2 states, retained messages, users and rights are
// there, client by client; what was acknowledged before it began is in it; nothing
// of the old cluster's nodes is. Damaged files are refused and leave nothing.
func TestBackup(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		v := harness.NewVault(t)
		const clients, each = 5, 200
		p := c.Nodes[0].Connect(harness.Clean("pub"))
		want := map[string][]string{}
		for i := range clients {
			name := fmt.Sprint("queue-", i)
			s := c.Nodes[i%3].Connect(harness.Persistent(name, 3600))
			s.Sub(rawmqtt.Sub("queue/"+fmt.Sprint(i)+"/#", byte(1+i%2)), rawmqtt.Sub("queue/all", 1))
			s.Disconnect(0)
		}
		for k := range each {
			for i := range clients {
				text := fmt.Sprint(i, "-", k)
				p.Pub(fmt.Sprintf("queue/%d/x", i), byte(1+k%2), false, text)
				want[fmt.Sprint("queue-", i)] = append(want[fmt.Sprint("queue-", i)], text)
			}
			p.Pub(fmt.Sprint("kept/", k), 1, true, fmt.Sprint("value ", k))
		}
		kept := harness.RetainedOn(t, c.Nodes[1], "kept/#")

		// A client that is connected and has a QoS 2 message it has not released, and one
		// that it published and not released.
		live := harness.WithWill("live", 0, 3600)
		holder := c.Nodes[2].Connect(live)
		holder.AutoAck = false
		holder.Sub(rawmqtt.Sub("live", 2))
		p.Pub("live", 2, false, "half")
		half := holder.Messages(1, harness.Patience)[0]
		setup.Must(t, holder.Send(rawmqtt.AckPacket(5, rawmqtt.PUBREC, half.ID, 0)))
		_, err := holder.Await(rawmqtt.PUBREL, half.ID)
		setup.Must(t, err)
		setup.Must(t, holder.Publish(rawmqtt.Publish{Topic: "kept/two", QoS: 2, ID: 77, Retain: true, Payload: []byte("once")}))
		_, err = holder.Await(rawmqtt.PUBREC, 77)
		setup.Must(t, err)
		kept["kept/two"] = "once"

		// Load while the backup runs, none of which may be held up by it.
		run := c.Record(t)
		keep := run.Subscribe(transcript.SubscriberConfig{Endpoint: c.Endpoint(c.Nodes[0]), Name: "keep", Expiry: 3600,
			Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub("load/#", 1)}})
		load := run.Publish(transcript.PublisherConfig{Endpoint: c.Endpoint(c.Nodes[1]), Name: "load", Expiry: 3600, QoS: 1,
			Topics: []string{"load/a", "load/b"}, Rate: 500, Window: 50, Size: 128})
		harness.AwaitAcked(t, load, 500, harness.Patience)
		// Acknowledged by another node just before: it is in the backup of this one.
		last := c.Nodes[1].Connect(harness.Clean("last"))
		last.Pub("kept/last", 1, true, "acknowledged")
		kept["kept/last"] = "acknowledged"
		path, made := v.Take(c.Nodes[0], "cluster.mqb")
		t.Logf("%+v", made)
		harness.AwaitAcked(t, load, load.Acked()+500, harness.Patience)
		if err := load.Stop(inprocess.Context(t)); err != nil {
			t.Error(err)
		}
		run.Finish(keep)
		run.Judge(judge.Options{MinAcked: 1000, MinOwed: 1000})
		if made.Contents.Connected < 2 || made.Contents.Sending == 0 || made.Contents.Receiving == 0 || made.Contents.Retained < len(kept) || made.Contents.Messages < clients*each {
			t.Errorf("the backup holds %+v", made.Contents)
		}
		checkDamagedBackups(v, path)

		n := v.Restore(path).Nodes[0]
		if d := cmp.Diff(kept, harness.RetainedOn(t, n, "kept/#")); d != "" {
			t.Errorf("retained: %s", d)
		}
		for name, texts := range want {
			if d := cmp.Diff(texts, harness.QueuedPayloads(t, n, name, each)); d != "" {
				t.Errorf("%s: %s", name, d)
			}
		}
		st, err := n.Status()
		if err != nil || len(st.Members) != 1 || st.Members[0].Node != n.ID {
			t.Errorf("members of the new cluster: %+v %v", st, err)
		}
		if tokens := n.CLI("token", "list", "-o", "json"); strings.Count(tokens, `"id"`) != 1 {
			t.Errorf("tokens of the new cluster: %s", tokens)
		}
		// The client that was connected goes on where it was.
		back := n.Connect(live)
		back.AutoAck = false
		if !back.Present {
			t.Error("the session of the connected client is gone")
		}
		if _, err := back.Await(rawmqtt.PUBREL, half.ID); err != nil {
			t.Errorf("the QoS 2 message under way is not released again: %v", err)
		}
		setup.Must(t, back.Send(rawmqtt.AckPacket(5, rawmqtt.PUBREL, 77, 0)))
		if ack, err := back.Await(rawmqtt.PUBCOMP, 77); err != nil || ack.Reason != 0 {
			t.Errorf("the packet id of the QoS 2 publish is not known: %v %v", ack, err)
		}
		n.RefusesCLI([]string{"restore", path, "--key-file", v.Key}, "already contains a node")
	})
}

// checkDamagedBackups checks that files that are not whole are refused and make no node.
func checkDamagedBackups(v *harness.Vault, path string) {
	v.T.Helper()
	file := harness.FileContent(v.T, path)
	if out, err := harness.Command(v.T, "", "restore", path, "--key-file", v.Key, "--dry-run"); err != nil || !strings.Contains(out, "is intact") {
		v.T.Errorf("--dry-run: %v\n%s", err, out)
	}
	bad, dir := filepath.Join(v.Dir, "bad.mqb"), filepath.Join(v.Dir, "data")
	flipped := func(at int) []byte {
		b := bytes.Clone(file)
		b[at] ^= 1
		return b
	}
	for name, data := range map[string][]byte{
		"flipped at the start": flipped(30), "flipped in the middle": flipped(len(file) / 2), "flipped at the end": flipped(len(file) - 1),
		"cut": file[:len(file)-1], "cut at a chunk": file[:len(file)/(64<<10+16)*(64<<10+16)], "longer": append(bytes.Clone(file), 0),
	} {
		setup.Must(v.T, os.WriteFile(bad, data, 0o600))
		for _, flags := range [][]string{{"--dry-run"}, {"--data-dir", dir, "--node", "x", "--mesh.advertise", "127.0.0.1:1"}} {
			out, err := harness.Command(v.T, "", append([]string{"restore", bad, "--key-file", v.Key}, flags...)...)
			if err == nil {
				v.T.Errorf("%s was taken (%v):\n%s", name, flags, out)
			}
		}
		if _, err := os.Stat(filepath.Join(dir, "node.json")); err == nil {
			v.T.Errorf("%s made a node", name)
		}
	}
}

// TestRestoredWills restores a cluster with clients that were connected: the will of
// the one that comes back does not fire, that of the other does, once, at the end of
// the grace; and the CA of the old cluster goes on where it was asked for.
func TestRestoredWills(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 1})
		v := harness.NewVault(t)
		for _, name := range []string{"back", "away"} {
			c.Nodes[0].Connect(harness.WithWill(name, 0, 3600))
		}
		path, made := v.Take(c.Nodes[0], "cluster.mqb", "--ca-key")
		c.Nodes[0].Kill()
		const grace = 15 * time.Second
		again := v.Restore(path, "--will-grace", grace.String())
		started := time.Now()
		n := again.Nodes[0]
		if st, err := n.Status(); err != nil || st.ClusterID != made.ClusterID {
			t.Errorf("with the CA the cluster is another one: %+v, before %s, %v", st, made.ClusterID, err)
		}
		// Clients that trust the old cluster trust this one.
		again.ClientTLS = c.ClientTLS
		w := n.Connect(harness.Clean("watch"))
		w.Sub(rawmqtt.Sub("will/#", 1))
		n.Connect(harness.WithWill("back", 0, 3600))
		m := w.Messages(1, harness.Patience)[0]
		// The clock of the cluster began with the restore, not after its start.
		if took := time.Since(started); m.Topic != "will/away" || took < grace-10*time.Second {
			t.Errorf("%v fired after %v", m, took)
		}
		w.Quiet(3 * time.Second)
	})
}

// TestScheduledBackup: a node makes backups by itself, keeps some, and tells of
// those that fail.
func TestScheduledBackup(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		v := harness.NewVault(t)
		dir := filepath.Join(v.Dir, "scheduled")
		c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: []string{"--backup.directory", dir, "--backup.recipient", v.Recipient, "--backup.interval", "1m", "--backup.keep", "1"}})
		n := c.Nodes[0]
		files := func() (out []string) {
			entries, _ := os.ReadDir(dir) // it is made with the first one
			for _, e := range entries {
				if !strings.HasSuffix(e.Name(), "-history") {
					out = append(out, e.Name())
				}
			}
			return out
		}
		harness.Await(t, harness.Patience, func() bool { return len(files()) == 1 && strings.HasSuffix(files()[0], ".mqb") },
			func() string { return fmt.Sprintf("there is no backup: %v", files()) })
		if out, err := harness.Command(t, "", "restore", filepath.Join(dir, files()[0]), "--key-file", v.Key, "--dry-run"); err != nil {
			t.Errorf("the scheduled backup: %v\n%s", err, out)
		}
		if got := n.Metric("mqcluster_backup_last_success_timestamp_seconds"); time.Since(time.Unix(int64(got), 0)) > time.Minute {
			t.Errorf("the metric says %v", got)
		}
		// Where it cannot write, it says so and goes on.
		n.Stop()
		setup.Must(t, os.RemoveAll(dir))
		setup.Must(t, os.WriteFile(dir, nil, 0o600))
		n.Restart()
		harness.Await(t, harness.Patience, func() bool { return n.Metric("mqcluster_backup_failures_total") > 0 }, func() string { return "the failure is not counted" })
		harness.AwaitLog(t, n, "the scheduled backup failed")
	})
}
