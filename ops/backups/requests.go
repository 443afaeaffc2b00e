package backups

import (
	"context"
	"io"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/fsm/backup"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// BackupFile streams an encrypted backup as events, for a browser. It can neither encrypt the stream of
// Backup, nor read the trailer that reports a failure of it.
func (s *Service) BackupFile(ctx context.Context, r api.BackupFileRequest, yield func(api.BackupFileEvent) error) error {
	size, err := sendEncrypted(r.Recipient, yield, func(w io.Writer) error {
		return s.Backup(ctx, api.BackupRequest{CAKey: r.CAKey}, w)
	})
	if err != nil {
		return err
	}
	messages, deviceEvents := countSealedSegments(s.Store.Catalogue())
	return yield(api.BackupFileEvent{Result: &api.BackupFileResult{Size: size, Segments: messages + deviceEvents}})
}

// sendEncrypted encrypts what write produces, yields it in parts, and returns their total size.
func sendEncrypted(recipient string, yield func(api.BackupFileEvent) error, write func(io.Writer) error) (int64, error) {
	to, err := backup.ParseRecipient(recipient)
	if err != nil {
		return 0, fault.Errorf(fault.Invalid, "the public key %w", err)
	}
	out := &eventWriter{yield: yield}
	sealed, err := backup.Encrypt(out, to)
	if err != nil {
		return 0, err
	}
	// After a failure the encryption is left unfinished, so that the parts cannot be mistaken for a whole file.
	if err := write(sealed); err != nil {
		return 0, err
	}
	err = sealed.Close()
	return out.size, err
}

// eventWriter yields each write as an event. The encryption writes about 64 KiB at a time.
type eventWriter struct {
	yield func(api.BackupFileEvent) error
	size  int64
}

func (w *eventWriter) Write(p []byte) (int, error) {
	if err := w.yield(api.BackupFileEvent{Data: p}); err != nil {
		return 0, err
	}
	w.size += int64(len(p))
	return len(p), nil
}

// StartBackup makes a node's scheduled backup due now. It does not wait for the backup.
func (s *Service) StartBackup(ctx context.Context, node string) (api.Change, error) {
	_, err := s.startRPC.CallMember(ctx, node, cluster.None{})
	return api.Change{NotApplied: []string{}}, err
}

func (s *Service) handleStart(context.Context, cluster.None) (cluster.None, error) {
	sched := s.running.Load()
	if sched == nil {
		return cluster.None{}, fault.BackupNotScheduled.New(s.Cluster.Node())
	}
	sched.requested.Store(true)
	return cluster.None{}, nil
}
