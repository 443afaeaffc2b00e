//go:build linux

package fakeaws

import (
	"bytes"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
)

// current returns the content of the newest version of each object that is not deleted.
func (b *bucket) current() map[string][]byte {
	all := map[string][]byte{}
	for _, o := range b.objects {
		if all[o.key] = o.content; o.deleted {
			delete(all, o.key)
		}
	}
	return all
}

func (b *bucket) getObject(w http.ResponseWriter, key string) ([]byte, error) {
	content, exists := b.current()[key]
	if !exists {
		return nil, &fault{http.StatusNotFound, "NoSuchKey", "there is no object " + key}
	}
	w.Header().Set("Content-Length", strconv.Itoa(len(content)))
	w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
	return content, nil
}

// listObjects answers ListObjectsV2 with the delimiter /, in one page.
func (b *bucket) listObjects(prefix string) []byte {
	out, lastDir := bytes.NewBufferString("<ListBucketResult>"), ""
	for _, key := range slices.Sorted(maps.Keys(b.current())) {
		name, within := strings.CutPrefix(key, prefix)
		if dir, _, isDir := strings.Cut(name, "/"); within && !isDir {
			fmt.Fprintf(out, "<Contents><Key>%s</Key></Contents>", key)
		} else if within && dir != lastDir {
			lastDir = dir
			fmt.Fprintf(out, "<CommonPrefixes><Prefix>%s%s/</Prefix></CommonPrefixes>", prefix, dir)
		}
	}
	out.WriteString("</ListBucketResult>")
	return out.Bytes()
}

// RefuseUploads makes all buckets deny uploads, or accept them again.
func (c *Cloud) RefuseUploads(refuse bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.refusesUploads = refuse
}
