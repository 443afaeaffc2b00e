package s3store

import (
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/minio/minio-go/v7"

	"github.com/mqcluster/mqcluster/fsm/backup"
)

func (s *store) Open(url string) (io.ReadCloser, error) {
	d := &download{store: s, url: url}
	if err := d.request(); errors.Is(err, fs.ErrNotExist) {
		return nil, err
	} else if err != nil {
		return nil, downloadError{err}
	}
	return d, nil
}

// download reads an object, and resumes after a broken connection for as long as each attempt makes progress.
type download struct {
	*store
	url, etag     string
	body          io.ReadCloser
	offset, start int64 // of the next byte, and of the first one in body
}

func (d *download) request() error {
	return d.call("download", d.url, func(bucket, key string) error {
		if key == "" {
			return fs.ErrNotExist
		}
		var options minio.GetObjectOptions
		if d.start = d.offset; d.offset > 0 {
			if err := errors.Join(options.SetRange(d.offset, 0), options.SetMatchETag(d.etag)); err != nil {
				return err
			}
		}
		body, info, header, err := d.client.GetObject(d.ctx, bucket, key, options)
		switch {
		case err != nil:
			return err
		case info.Size == 0: // Some servers present a directory as an empty object.
			return errors.Join(fs.ErrNotExist, body.Close())
		case d.offset > 0 && header.Get("Content-Range") == "":
			return errors.Join(errors.New("the connection broke, and the server cannot resume"), body.Close())
		}
		d.body, d.etag = body, info.ETag
		return nil
	})
}

func (d *download) Read(p []byte) (int, error) {
	n, err := d.body.Read(p)
	if d.offset += int64(n); err == nil || err == io.EOF {
		return n, err
	}
	if d.offset == d.start {
		return n, downloadError{fmt.Errorf("the download of %s broke off (%w): try again", d.url, err)}
	}
	_ = d.body.Close()
	if err := d.request(); err != nil {
		return n, downloadError{err}
	}
	return n, nil
}

func (d *download) Close() error { return d.body.Close() }

// downloadError matches only backup.ErrDownload, so that no reader takes its cause for a truncated or missing file.
type downloadError struct{ error }

func (downloadError) Unwrap() error { return backup.ErrDownload }
