//go:build linux

package aws

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/test/history"
)

// failBackup has the bucket refuse an upload. Every node and CloudWatch show that, until
// the leader has repeated the backup.
func (s *site) failBackup() {
	s.t.Helper()
	leader := s.leader()
	if _, err := s.cloud.Run(s.machine(leader).Address, "bash", "-c", `source <(sed '/^case/,$d' /usr/local/sbin/mqcluster-aws); BUCKET=forbidden; backup`); err == nil {
		s.t.Error("a refused upload counts as a success")
	}
	for _, node := range []string{"a", "b", "c"} {
		if status := s.on(node, "mqcluster", "status"); !strings.Contains(status, "backup of job s3 failed: the upload") {
			s.t.Errorf("status on %s:\n%s", node, status)
		}
	}
	awaitAlarms := func(want float64) {
		await(s.t, "the metric BackupAlarms", func() error {
			s.on(s.leader(), "systemctl", "start", "mqcluster-aws-tick.service")
			got := -1.0
			for _, n := range s.cloud.Numbers() {
				if n.Name == "BackupAlarms" {
					got = n.Value
				}
			}
			if got != want {
				return fmt.Errorf("it is %v, not %v", got, want)
			}
			return nil
		})
	}
	awaitAlarms(1)
	s.on(leader, "touch", "-d", "-10 minutes", "/run/mqcluster-aws-backup")
	awaitAlarms(0)
}

// restore loses all data and follows the README: clients that trust the old CA get in.
// The restored node also writes to the documented directory from inside its systemd unit.
func (s *site) restore(clients history.Endpoint) {
	s.t.Helper()
	objects := s.cloud.Objects(s.output("bucket"))
	files := map[string][]byte{"/cluster.mqb": objects[slices.Max(slices.Collect(maps.Keys(objects)))], "/backup.key": []byte(s.backupKey.String())}
	url := s.serve(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = w.Write(files[r.URL.Path]) }))
	for name := range files {
		s.on("a", "curl", "-sSf", "-o", "/run"+name, url+name)
	}
	for _, node := range []string{"a", "b"} {
		s.on(node, "systemctl", "kill", "--signal=KILL", "--kill-whom=main", "mqcluster") // saves the drain delay
		s.on(node, "systemctl", "stop", "mqcluster")
		s.on(node, "find", "/var/lib/mqcluster", "-mindepth", "1", "-delete")
	}
	s.on("a", "install", "-d", "-m", "0700", "-o", "mqcluster", "-g", "mqcluster", "/mnt/backup")
	s.on("a", "sh", "-c", "echo 'backup: {directory: /mnt/backup, recipient: "+s.values["backup_recipient"]+"}' >>/etc/mqcluster/mqcluster.yaml")
	s.on("a", "mqcluster-aws", "restore", "/run/cluster.mqb", "/run/backup.key")
	s.on("b", "systemctl", "restart", "mqcluster-aws")
	s.on("b", "systemctl", "start", "mqcluster")
	if members := s.status("b").Members; len(members) != 2 {
		s.t.Errorf("the restored cluster has the members %v", members)
	}

	rec, err := history.Open("")
	if err != nil {
		s.t.Fatal(err)
	}
	p := history.StartPublisher(s.t.Context(), rec, history.PublisherConfig{Endpoint: clients, Name: "returning", QoS: 1, Topics: []string{"x"}, Rate: 10, Window: 1, Size: 64})
	await(s.t, "a client with the old CA and password publishes", func() error {
		if p.Acked() == 0 {
			return errors.New("nothing is acknowledged")
		}
		return nil
	})
	await(s.t, "a scheduled backup under systemd", func() error {
		_, err := s.cloud.Run(s.machine("a").Address, "sh", "-c", "ls /mnt/backup/*Z.mqb")
		return err
	})
}
