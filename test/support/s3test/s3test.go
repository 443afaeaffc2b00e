//go:build linux

// Package s3test runs a real S3 server, SeaweedFS, for the length of a test.
package s3test

import (
	"cmp"
	"context"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// The server has one bucket and one key. Credentials is that key as an AWS credentials file.
const (
	Bucket      = "backups"
	AccessKey   = "test-access"
	SecretKey   = "test-secret"
	Credentials = "[default]\naws_access_key_id = " + AccessKey + "\naws_secret_access_key = " + SecretKey + "\n"
)

const identities = `{"identities": [{"name": "test", "actions": ["Admin", "Read", "Write", "List"],
	"credentials": [{"accessKey": "` + AccessKey + `", "secretKey": "` + SecretKey + `"}]}]}`

// Server is a SeaweedFS with all of its parts in one process.
type Server struct {
	URL string

	t            *testing.T
	program, dir string
	args         []string
	client       *minio.Core
	process      *process.Process
}

// Start starts a server whose S3 port is on host. Without WEED_BIN or weed it skips the test, or fails it in CI.
func Start(t *testing.T, host string) *Server {
	t.Helper()
	program, err := exec.LookPath(cmp.Or(os.Getenv("WEED_BIN"), "weed"))
	if err != nil && os.Getenv("CI") == "" {
		t.Skipf("SeaweedFS is not installed; make e2e installs it: %v", err)
	}
	setup.Must(t, err)
	s := &Server{t: t, program: program, dir: t.TempDir()}
	setup.Must(t, os.WriteFile(s.dir+"/s3.json", []byte(identities), 0o600))
	s.args = []string{
		"-logtostderr", "server", "-dir=" + s.dir, "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-master.electionTimeout=300ms",
		"-master.volumeSizeLimitMB=256", "-volume.max=20", "-volume.minFreeSpace=0", "-filer.localSocket=" + s.dir + "/filer.sock",
		"-s3", "-s3.ip.bind=" + host, "-s3.config=" + s.dir + "/s3.json", "-s3.port.iceberg=0", "-s3.localSocket=" + s.dir + "/s3.sock",
	}
	freePort := func() string { return strings.TrimPrefix(setup.FreeAddress(t), "127.0.0.1:") }
	var port string
	for _, part := range []string{"-master", "-volume", "-filer", "-s3"} {
		port = freePort()
		s.args = append(s.args, part+".port="+port, part+".port.grpc="+freePort())
	}
	s.URL = "http://" + net.JoinHostPort(host, port)
	s.client, err = minio.NewCore(net.JoinHostPort(host, port), &minio.Options{Creds: credentials.NewStaticV4(AccessKey, SecretKey, ""), MaxRetries: 1})
	setup.Must(t, err)
	t.Cleanup(s.Kill)
	s.Restart()
	return s
}

// Kill ends the server at once.
func (s *Server) Kill() { s.process.Kill() }

// Restart starts a killed server, and waits until it stores objects.
func (s *Server) Restart() {
	s.t.Helper()
	var err error
	s.process, err = process.Start(filepath.Join(s.dir, "log"), []string{"HOME=" + s.dir, "TMPDIR=" + s.dir}, s.program, s.args...)
	setup.Must(s.t, err)
	setup.Must(s.t, poll.Await(s.t.Context(), 3*time.Minute, "SeaweedFS", func() (bool, error) {
		ctx, cancel := context.WithTimeout(s.t.Context(), 10*time.Second)
		defer cancel()
		_ = s.client.MakeBucket(ctx, Bucket, minio.MakeBucketOptions{}) // It exists after a restart.
		return s.Put(ctx, "ready", "yes") == nil, s.process.ExitError()
	}))
}

// Put stores an object.
func (s *Server) Put(ctx context.Context, key, content string) error {
	_, err := s.client.Client.PutObject(ctx, Bucket, key, strings.NewReader(content), int64(len(content)), minio.PutObjectOptions{DisableContentSha256: true})
	return err
}

// Remove deletes an object.
func (s *Server) Remove(key string) {
	s.t.Helper()
	setup.Must(s.t, s.client.RemoveObject(s.t.Context(), Bucket, key, minio.RemoveObjectOptions{}))
}

// Keys returns the keys that begin with prefix and end with suffix, in order.
func (s *Server) Keys(prefix, suffix string) (keys []string) {
	s.t.Helper()
	for object := range s.client.ListObjectsIter(s.t.Context(), Bucket, minio.ListObjectsOptions{Prefix: prefix, Recursive: true}) {
		if setup.Must(s.t, object.Err); strings.HasSuffix(object.Key, suffix) {
			keys = append(keys, object.Key)
		}
	}
	return keys
}

// Unfinished counts the multipart uploads that were neither completed nor aborted.
func (s *Server) Unfinished() int {
	s.t.Helper()
	found, err := s.client.ListMultipartUploads(s.t.Context(), Bucket, "", "", "", "", 1000)
	setup.Must(s.t, err)
	return len(found.Uploads)
}
