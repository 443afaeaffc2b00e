//go:build linux

package e2e

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/s3test"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// s3Site is a node that keeps one scheduled backup in a real object store.
type s3Site struct {
	*harness.Vault
	server *s3test.Server
	node   *harness.Node
	flags  []string // for backup.s3
	// diesInUpload makes the second part of the next multipart upload kill the server.
	diesInUpload atomic.Bool
}

func newS3Site(t *testing.T) *s3Site {
	s := &s3Site{Vault: harness.NewVault(t), server: s3test.Start(t, "127.0.0.1")}
	target, err := url.Parse(s.server.URL)
	setup.Must(t, err)
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.ErrorLog = log.New(io.Discard, "", 0)
	front := harness.StartHTTPServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("partNumber") == "2" && s.diesInUpload.Swap(false) {
			s.server.Kill()
		}
		proxy.ServeHTTP(w, r)
	}))
	c := harness.EmptyCluster(t, harness.Options{})
	s.flags = []string{"--backup.s3.endpoint", front.URL, "--backup.s3.credentials-file", c.File("credentials", s3test.Credentials)}
	c.Launch(1, func(n *harness.Node) []string {
		return n.Settings(slices.Concat(s.flags, s.Schedule("s3://backups/园区 1/"), []string{"--backup.keep", "1"}))
	})
	c.Prepare()
	s.node = c.Nodes[0]
	return s
}

func (s *s3Site) backups() []string { return s.server.Keys("园区 1/", ".mqb") }

func (s *s3Site) startBackup() {
	_, err := s.node.AdminOf("").StartBackup(s.T.Context(), s.node.ID)
	setup.Must(s.T, err)
}

// awaitBackup waits until a complete backup other than old is the only one, and returns its key.
func (s *s3Site) awaitBackup(old string) string {
	s.T.Helper()
	var all []string
	harness.Await(s.T, 4*harness.Patience, func() bool {
		all = s.backups()
		return len(all) == 1 && all[0] != old && len(s.server.Keys("园区 1/", strings.TrimPrefix(all[0], "园区 1")+".segments")) == 1
	}, func() string { return fmt.Sprintf("the backups are %q:\n%s", all, s.node.Alarms(s.T)) })
	s.node.Cluster.AwaitBackupAlarm("")
	return all[0]
}

func TestBackupToS3(t *testing.T) {
	t.Parallel()
	s := newS3Site(t)
	first := s.awaitBackup("")
	s.checkMistakesAreNamed("s3://backups/" + first)

	// These objects sort first, so rotation must read the second page of the listing. The retained messages need two parts.
	for i := range 1050 {
		setup.Must(t, s.server.Put(t.Context(), fmt.Sprintf("园区 1/!%04d", i), ""))
	}
	harness.RecordSegments(t, s.node)
	publisher := s.node.Connect(harness.Clean("large"))
	for i := range 20 {
		publisher.Pub(fmt.Sprint("large/", i), 1, true, strings.Repeat("x", 500_000))
	}
	s.diesInUpload.Store(true)
	s.startBackup()
	s.node.Cluster.AwaitBackupAlarm("backup of node n1 failed")
	s.server.Restart()
	if all := s.backups(); !slices.Equal(all, []string{first}) || s.server.Unfinished() != 1 {
		t.Fatalf("after an interrupted upload, there are %d unfinished ones and the backups %q", s.server.Unfinished(), all)
	}
	s.startBackup()
	second := "s3://backups/" + s.awaitBackup(first)
	if others := len(s.server.Keys("园区 1/!", "")); others != 1050 || s.server.Unfinished() != 0 {
		t.Errorf("%d other objects and %d unfinished uploads are left", others, s.server.Unfinished())
	}
	harness.Says(t, fmt.Sprint(s.node.Doctor()), "node n1 completed its last backup")
	_, err := s.node.TryCLI("", "restore", "s3://backups/园区 1", "--key-file", s.Key, "--dry-run")
	harness.Says(t, fmt.Sprint(err), second)

	s.node.CLI("backup", "s3://backups/manual.mqb", "--ca-key", "--recipient", s.Recipient)
	s.node.Kill()
	for _, file := range []string{second, "s3://backups/manual.mqb"} {
		restored := s.Restore(file, s.flags...).Nodes[0]
		harness.Says(t, restored.CLI("retained", "get", "large/#"), "large/0", "large/19")
		if first, gaps := harness.ReplayBulk(restored, 12); first != 0 || gaps != 0 {
			t.Errorf("restored from %s, the replay starts at %d and has %d gaps", file, first, gaps)
		}
	}
	// An interrupted upload leaves some of the segments, or none.
	segments := s.server.Keys("manual-history/", ".age")
	for _, lost := range [][]string{segments[:1], segments[1:]} {
		for _, key := range lost {
			s.server.Remove(key)
		}
		check := []string{"restore", "s3://backups/manual.mqb", "--key-file", s.Key, "--dry-run"}
		_, err = s.node.TryCLI("", check...)
		harness.Says(t, fmt.Sprint(err), "its upload may have been interrupted")
		harness.Says(t, s.node.CLI(append(check, "--history", "s3://backups/manual-history")...), "its history is incomplete")
	}
}

func (s *s3Site) checkMistakesAreNamed(file string) {
	wrong := func(part string) string {
		return "--backup.s3.credentials-file=" + s.node.Cluster.File(part, strings.Replace(s3test.Credentials, part, "wrong", 1))
	}
	for want, args := range map[string][]string{
		"does not know the access key": {file, wrong(s3test.AccessKey)},
		"secret key is wrong":          {file, wrong(s3test.SecretKey)},
		"needs a section [default]":    {file, wrong("default")},
		"there is no bucket other":     {"s3://other/a.mqb"},
		"no response from":             {file, "--backup.s3.endpoint=http://" + harness.FreeAddress(s.T)},
	} {
		for _, subcommand := range [][]string{{"backup", "--recipient", s.Recipient}, {"restore", "--dry-run", "--key-file", s.Key}} {
			_, err := s.node.TryCLI("", append(subcommand, args...)...)
			harness.Says(s.T, fmt.Sprint(err), want)
		}
	}
}
