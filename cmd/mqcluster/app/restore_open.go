package app

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/fsm/backup"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/textfile"
	"github.com/mqcluster/mqcluster/ops/s3store"
)

// storageOf returns a function that finds the storage of a backup's path. Only an s3:// URL needs the configuration.
func storageOf(cmd *cobra.Command, s *cli.Configuration) func(path string) (backup.Storage, error) {
	return func(path string) (backup.Storage, error) {
		if !backup.IsS3(path) {
			return backup.Disk{}, nil
		}
		cfg, err := s.Load()
		if err != nil {
			return nil, err
		}
		return s3store.For(cmd.Context(), cfg.Backup.S3, path), nil
	}
}

// backupOpener decrypts a backup and its history segments, with a secret key or a passphrase.
type backupOpener struct {
	keyFile, passphraseFile string
	historyDir              string // as the operator named it
	findsHistory            bool   // open looks for the segments beside the backup
	requiredDir             string // set by open if a segment that is missing there stops the restore
	storage                 func(path string) (backup.Storage, error)
	segments                *backup.SegmentSource // set by open
}

// openSegment returns a decrypted history segment of the backup. open must have been called first.
func (o *backupOpener) openSegment(name string) (io.ReadCloser, error) {
	in, err := o.segments.Open(name)
	if errors.Is(err, fs.ErrNotExist) && o.requiredDir != "" {
		return nil, fault.Errorf(fault.Conflict, "the backup lacks history segments, so its upload may have been interrupted: "+
			"use an earlier backup, or accept gaps by naming %s in --history or bootstrap.restore_history", o.requiredDir)
	}
	return in, err
}

func (o *backupOpener) addFlags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&o.keyFile, "key-file", "", "file containing the secret key that decrypts the backup")
	cmd.Flags().StringVar(&o.passphraseFile, "passphrase-file", "", "file whose first line is the passphrase")
	_ = cmd.MarkFlagFilename("key-file")
	_ = cmd.MarkFlagFilename("passphrase-file")
}

// open returns the decrypted backup from path, or from standard input for -, and opens the history directory.
func (o *backupOpener) open(a *cli.Console, path string) (io.ReadCloser, error) {
	key, err := o.readKey(a)
	if err != nil {
		return nil, err
	}
	file := io.NopCloser(a.In)
	if path != "-" {
		if file, err = o.openFile(path); err != nil {
			return nil, fmt.Errorf("cannot read the backup: %w", err)
		}
	}
	in, err := key.Decrypt(file)
	if err == nil {
		err = o.openHistory(key, path)
	}
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return struct {
		io.Reader
		io.Closer
	}{in, file}, nil
}

// maxSuggestedBackups is how many backups an error lists for a path that is a directory.
const maxSuggestedBackups = 10

func (o *backupOpener) openFile(path string) (io.ReadCloser, error) {
	storage, err := o.storage(path)
	if err != nil {
		return nil, err
	}
	file, err := storage.Open(path)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.EISDIR) {
		if newest := backup.Newest(storage, path, maxSuggestedBackups); len(newest) > 0 {
			err = fmt.Errorf("%s is a directory: specify one of its backups, of which these are the newest:\n  %s", path, strings.Join(newest, "\n  "))
		}
	}
	return file, err
}

// openHistory opens the history segments that belong to the backup at path, if any are to be restored.
func (o *backupOpener) openHistory(key backup.Key, path string) error {
	dir := o.historyDir
	storage, err := o.storage(cmp.Or(dir, path))
	// An upload can break off before the first segment, and object storage has no empty directories. So a backup there needs
	// its segments even if their directory does not exist, and the operator may name that directory to accept the gaps.
	inS3, beside := backup.IsS3(path), backup.HistoryPath(path)
	if inS3 && o.findsHistory {
		o.requiredDir = beside
	}
	if err == nil && (o.findsHistory || inS3 && dir == beside) {
		dir, err = backup.FindHistory(storage, path)
	}
	if err == nil && dir != "" {
		o.segments, err = key.OpenSegments(storage, dir)
	}
	return err
}

func (o *backupOpener) readKey(a *cli.Console) (backup.Key, error) {
	if o.keyFile != "" {
		text, err := textfile.Read(o.keyFile, cli.MaxText)
		if err != nil {
			return backup.Key{}, fmt.Errorf("cannot read the key file: %w", err)
		}
		defer clear(text)
		return backup.ParseSecretKey(text)
	}
	phrase, err := a.ReadPassphrase(o.passphraseFile)
	if err != nil {
		return backup.Key{}, err
	}
	defer clear(phrase)
	return backup.PassphraseKey(phrase)
}
