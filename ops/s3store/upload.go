package s3store

import (
	"bytes"
	"context"
	"crypto/md5" //nolint:gosec // S3 detects damage in transit with it
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
)

const (
	// A part is how much of a file is in memory at a time. S3 sets maxParts, and the file's size is not known in advance, so
	// the parts become large after the first smallParts (64 GiB). That allows 516 GiB.
	smallPartSize = 8 << 20
	largePartSize = 256 << 20
	smallParts    = 8192
	maxParts      = 10_000
	// abortTimeout limits the removal of a failed upload, which Prepare repeats.
	abortTimeout = 5 * time.Second
)

// Write creates the object only after write has succeeded, and then checks that the server has all of it.
func (s *store) Write(url string, write func(io.Writer) error) (int64, error) {
	var u upload
	var sourceErr error
	err := s.call("upload", url, func(bucket, key string) error {
		if key == "" || strings.HasSuffix(url, "/") {
			return errors.New("it is a directory: add a file name")
		}
		u = upload{store: s, bucket: bucket, key: key}
		if sourceErr = write(&u); sourceErr == nil && u.err == nil {
			u.err = u.finish()
		}
		if sourceErr != nil || u.err != nil {
			u.abort()
		}
		if minio.ToErrorResponse(u.err).Code == "NoSuchKey" { // An upload needs no existing key.
			return errors.New("the server does not find the bucket in the path: set backup.s3.virtual_host to true")
		}
		return u.err
	})
	if err != nil {
		return 0, err
	}
	if sourceErr != nil {
		return 0, sourceErr
	}
	size, err := s.Size(url)
	if err == nil && size != u.size {
		err = errors.Join(fmt.Errorf("%s has %d bytes, but %d were uploaded: check the server", url, size, u.size), s.Remove(url))
	}
	return size, err
}

// upload sends a small file in one request, and a larger one as a multipart upload. The library's own streaming is not
// used, because it takes io.ErrUnexpectedEOF from its source for the end of the file.
type upload struct {
	*store
	bucket, key string
	id          string // of the multipart upload, once it has begun
	parts       []minio.CompletePart
	buffer      []byte
	size        int64
	err         error
}

// partSize returns the size of the part that follows the given number of parts.
func partSize(sent int) int {
	if sent < smallParts {
		return smallPartSize
	}
	return largePartSize
}

func (u *upload) Write(p []byte) (written int, _ error) {
	for written < len(p) && u.err == nil {
		if len(u.buffer) == partSize(len(u.parts)) {
			if u.err = u.sendPart(); u.err != nil {
				break
			}
			u.buffer = slices.Grow(u.buffer, partSize(len(u.parts))) // Growing by append would need twice the memory.
		}
		n := min(len(p)-written, partSize(len(u.parts))-len(u.buffer))
		u.buffer = append(u.buffer, p[written:written+n]...)
		written += n
	}
	u.size += int64(written)
	return written, u.err
}

// checksum returns the Content-MD5 of the buffer. Unlike chunked signatures, every S3 server supports it.
func (u *upload) checksum() string {
	sum := md5.Sum(u.buffer) //nolint:gosec // a checksum against damage in transit, not a security measure
	return base64.StdEncoding.EncodeToString(sum[:])
}

func (u *upload) sendPart() (err error) {
	if len(u.parts) == maxParts {
		return errors.New("the file is too large for object storage: back up to a directory")
	}
	if u.id == "" {
		if u.id, err = u.client.NewMultipartUpload(u.ctx, u.bucket, u.key, minio.PutObjectOptions{}); err != nil {
			return err
		}
	}
	number, options := len(u.parts)+1, minio.PutObjectPartOptions{Md5Base64: u.checksum(), DisableContentSha256: true}
	part, err := u.client.PutObjectPart(u.ctx, u.bucket, u.key, u.id, number, bytes.NewReader(u.buffer), int64(len(u.buffer)), options)
	u.parts, u.buffer = append(u.parts, minio.CompletePart{PartNumber: number, ETag: part.ETag}), u.buffer[:0]
	return err
}

func (u *upload) finish() error {
	if u.id == "" {
		options := minio.PutObjectOptions{DisableContentSha256: true}
		_, err := u.client.PutObject(u.ctx, u.bucket, u.key, bytes.NewReader(u.buffer), u.size, u.checksum(), "", options)
		return err
	}
	if err := u.sendPart(); err != nil {
		return err
	}
	_, err := u.client.CompleteMultipartUpload(u.ctx, u.bucket, u.key, u.id, u.parts, minio.PutObjectOptions{})
	return err
}

func (u *upload) abort() {
	if u.id == "" {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(u.ctx), abortTimeout)
	defer cancel()
	_ = u.client.AbortMultipartUpload(ctx, u.bucket, u.key, u.id)
}
