// Package s3store keeps backups in S3-compatible object storage.
package s3store

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"

	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm/backup"
)

// For returns the storage that holds a path: the object store of cfg for s3://BUCKET/KEY, and otherwise the disk. Its
// requests end with ctx. It is not safe for concurrent use.
func For(ctx context.Context, cfg config.S3, path string) backup.Storage {
	if !backup.IsS3(path) {
		return backup.Disk{}
	}
	return &store{ctx: ctx, cfg: cfg}
}

type store struct {
	ctx context.Context //nolint:containedctx // backup.Storage is modelled on files, which take none
	cfg config.S3
	// client is created by the first request.
	client *minio.Core
	server *serverObserver
}

// call runs a request about a URL, and explains its error.
func (s *store) call(operation, url string, request func(bucket, key string) error) error {
	bucket, key, _ := strings.Cut(path.Clean(strings.TrimPrefix(url, backup.S3Scheme)), "/")
	err := s.connect()
	if err == nil {
		err = s.explain(request(bucket, key), bucket)
	}
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s %s: %w", operation, url, err)
}

// prefixOf returns what the keys in a directory begin with.
func prefixOf(dirKey string) string { return strings.TrimPrefix(dirKey+"/", "/") }

func (s *store) List(dir string) ([]string, error) { return s.list(dir, true) }

func (s *store) ListReadable(dir string) ([]string, error) { return s.list(dir, false) }

// isArchived reports whether the objects of a storage class must be restored before they can be read. GLACIER_IR need not.
func isArchived(class string) bool {
	class = strings.ToUpper(class)
	return class == "GLACIER" || strings.Contains(class, "ARCHIVE")
}

func (s *store) list(dir string, withArchived bool) (names []string, err error) {
	err = s.call("list", dir, func(bucket, key string) error {
		for object := range s.client.ListObjectsIter(s.ctx, bucket, minio.ListObjectsOptions{Prefix: prefixOf(key)}) {
			if object.Err != nil {
				return object.Err
			}
			if name := strings.TrimPrefix(object.Key, prefixOf(key)); name != "" && (withArchived || !isArchived(object.StorageClass)) {
				names = append(names, name)
			}
		}
		return s.ctx.Err() // A cancelled listing ends early without an error.
	})
	slices.Sort(names)
	return names, err
}

func (s *store) Size(url string) (size int64, err error) {
	err = s.call("check", url, func(bucket, key string) error {
		info, err := s.client.StatObject(s.ctx, bucket, key, minio.StatObjectOptions{})
		size = info.Size
		return err
	})
	return size, err
}

func (s *store) Remove(url string) error {
	return s.call("delete", url, func(bucket, key string) error {
		return s.client.RemoveObject(s.ctx, bucket, key, minio.RemoveObjectOptions{})
	})
}

// maxAbortedUploads is how many unfinished uploads one Prepare removes.
const maxAbortedUploads = 1000

// Prepare aborts unfinished uploads. They are no objects and only cost space, so the key need not be allowed to do that.
func (s *store) Prepare(dir, prefix string) error {
	s.client = nil // Each backup reads the credentials file again.
	return s.call("open", dir, func(bucket, key string) error {
		found, _ := s.client.ListMultipartUploads(s.ctx, bucket, prefixOf(key)+prefix, "", "", "", maxAbortedUploads)
		for _, u := range found.Uploads {
			if strings.HasPrefix(u.Key, prefixOf(key)+prefix) { // Some servers ignore the prefix.
				_ = s.client.AbortMultipartUpload(s.ctx, bucket, u.Key, u.UploadID)
			}
		}
		return nil
	})
}
