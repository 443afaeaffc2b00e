package backups

import (
	"bytes"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm/backup"
	"github.com/mqcluster/mqcluster/internal/fault"
)

func TestSendEncrypted(t *testing.T) {
	secret, recipient, err := backup.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	key, err := backup.ParseSecretKey(secret)
	if err != nil {
		t.Fatal(err)
	}
	content := bytes.Repeat([]byte("state"), 50_000)
	for _, failure := range []error{nil, errors.New("the disk is nearly full")} {
		var file bytes.Buffer
		collect := func(e api.BackupFileEvent) error {
			file.Write(e.Data)
			return nil
		}
		size, err := sendEncrypted(recipient, collect, func(w io.Writer) error {
			_, err := w.Write(content)
			return errors.Join(err, failure)
		})
		if !errors.Is(err, failure) || err == nil && size != int64(file.Len()) {
			t.Errorf("%d of %d bytes: got the error %v, want %v", size, file.Len(), err, failure)
		}
		r, err := key.Decrypt(&file)
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(r)
		if whole := err == nil && bytes.Equal(got, content); whole != (failure == nil) {
			t.Errorf("after the error %v, %d bytes can be decrypted: %v", failure, len(got), err)
		}
	}
	if _, err := sendEncrypted(string(secret), nil, nil); fault.KindOf(err) != fault.Invalid {
		t.Errorf("a secret key as the recipient: %v", err)
	}
}

func TestScheduleOnRequest(t *testing.T) {
	r := newScheduleRig(t)
	r.pass(time.Minute)
	r.writeErr = errors.New("disk full")
	r.s.requested.Store(true)
	r.pass(time.Minute)
	r.wantError("disk full")

	// A request does not wait for the pause after a failure, and causes only one backup.
	r.writeErr = nil
	r.s.requested.Store(true)
	r.pass(time.Minute)
	r.wantError("")
	if r.writes != 2 {
		t.Errorf("%d backups were written, want 2", r.writes)
	}
}
