//go:build linux

package aws

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"strings"

	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// backUp has node b make a backup now. It waits until that is complete, and returns its key.
func (s *site) backUp() (key string) {
	s.t.Helper()
	bucket := s.output("bucket")
	before := s.cloud.Objects(bucket)
	s.must(s.callAPI("POST", "nodes/b/backup"))
	await(s.t, "a backup", func() error {
		for name := range s.cloud.Objects(bucket) {
			if _, file, ok := strings.Cut(name, "-b-history/"); ok && before[name] == nil && strings.HasSuffix(file, ".segments") {
				key = "scheduled/" + strings.TrimSuffix(file, ".segments")
				return nil
			}
		}
		return errors.New(s.on("b", "mqcluster", "status"))
	})
	return key
}

// judgeBackup checks that a backup is encrypted, and that no node can destroy it.
func (s *site) judgeBackup() {
	s.t.Helper()
	key, bucket := s.backUp(), s.output("bucket")
	if content := s.cloud.Objects(bucket)[key]; !bytes.HasPrefix(content, []byte("age-encryption.org/v1")) {
		s.t.Errorf("%s begins with %.30q", key, content)
	}
	for path, method := range map[string]string{key + "?versionId=1": "DELETE", "backup/old.mqb": "DELETE", "elsewhere": "PUT"} {
		out, err := s.cloud.Run(s.machine("b").Address, "bash", "-c", `source <(sed '/^case/,$d' /usr/local/sbin/mqcluster-aws); `+
			fmt.Sprintf(`call s3 '/%s/%s' -H 'X-Amz-Content-Sha256: UNSIGNED-PAYLOAD' -X %s`, bucket, path, method))
		if err == nil || !strings.Contains(out, "AccessDenied") {
			s.t.Errorf("a node may %s %s: %v %s", method, path, err, out)
		}
	}
}

// failBackup has the bucket refuse an upload. The other nodes and CloudWatch show that until a backup succeeds.
func (s *site) failBackup() {
	s.t.Helper()
	s.cloud.RefuseUploads(true)
	s.must(s.callAPI("POST", "nodes/b/backup"))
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
	if status := s.on("c", "mqcluster", "status"); !strings.Contains(status, "backup of node b failed") || !strings.Contains(status, "access is denied") {
		s.t.Errorf("status on c:\n%s", status)
	}
	s.cloud.RefuseUploads(false)
	s.backUp()
	awaitAlarms(0)
}

// recordedMessages is how many messages backUpHistory has the cluster record.
const recordedMessages = 40

// backUpHistory fills history segments. The next backup uploads them, and the one after it does not.
// It returns the key of the last backup.
func (s *site) backUpHistory() (last string) {
	s.t.Helper()
	leader := s.leader()
	s.on(leader, "mqcluster", "history", "set", "plant", "plant/#", "--max-bytes", "4MiB")
	s.on(leader, "sh", "-c", fmt.Sprintf(`for i in $(seq %d); do mqcluster retained set plant/a "$(openssl rand -hex 15000)" || exit; done`, recordedMessages))
	await(s.t, "the segments are sealed", func() error {
		if out := s.on(leader, "mqcluster", "history", "show", "plant"); !regexp.MustCompile(`segments +[1-9]\d* in files, 0 waiting`).MatchString(out) {
			return errors.New(out)
		}
		return nil
	})
	segments := func() map[string][]byte {
		last = s.backUp()
		objects := s.cloud.Objects(s.output("bucket"))
		maps.DeleteFunc(objects, func(key string, _ []byte) bool { return !strings.HasSuffix(key, ".sst.age") })
		return objects
	}
	first := segments()
	if len(first) == 0 {
		s.t.Error("no segment was uploaded")
	}
	// Encrypting a segment again would give other bytes.
	if !maps.EqualFunc(first, segments(), bytes.Equal) {
		s.t.Error("a segment was uploaded twice")
	}
	if status := s.on(leader, "mqcluster", "status"); strings.Contains(status, "backup") {
		s.t.Errorf("status after a complete backup:\n%s", status)
	}
	return last
}

// restore loses all data and follows the README: clients that trust the old CA get in.
// The restored node also writes to the documented directory from inside its systemd unit.
func (s *site) restore(key string, clients transcript.Endpoint) {
	s.t.Helper()
	file := "s3://" + s.output("bucket") + "/" + key
	s.on("a", "sh", "-c", "echo "+s.backupKey.String()+" >/run/backup.key")
	s.on("a", "mqcluster", "restore", file, "--key-file", "/run/backup.key", "--dry-run")
	for _, node := range []string{"a", "b"} {
		s.on(node, "systemctl", "kill", "--signal=KILL", "--kill-whom=main", "mqcluster") // saves the drain delay
		s.on(node, "systemctl", "stop", "mqcluster")
		s.on(node, "find", "/var/lib/mqcluster", "-mindepth", "1", "-delete")
	}
	s.on("a", "install", "-d", "-m", "0700", "-o", "mqcluster", "-g", "mqcluster", "/mnt/backup")
	s.on("a", "sh", "-c", "sed -i 's,s3://.*/scheduled,/mnt/backup,' /etc/mqcluster/mqcluster.yaml")
	s.on("a", "mqcluster-aws", "restore", file, "/run/backup.key")
	s.on("b", "systemctl", "restart", "mqcluster-aws")
	s.on("b", "systemctl", "start", "mqcluster")
	if members := s.status("b").Members; len(members) != 2 {
		s.t.Errorf("the restored cluster has the members %v", members)
	}

	if n := strings.Count(s.on("a", "mqcluster", "history", "read", "plant/#"), "plant/a"); n != recordedMessages {
		s.t.Errorf("%d of %d recorded messages were restored", n, recordedMessages)
	}

	rec, err := transcript.Open("")
	if err != nil {
		s.t.Fatal(err)
	}
	p := transcript.StartPublisher(s.t.Context(), rec, transcript.PublisherConfig{Endpoint: clients, Name: "returning", QoS: 1, Topics: []string{"x"}, Rate: 10, Window: 1, Size: 64})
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
