package history

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/history/segment"
)

const (
	fileSuffix = ".sst"
	// Each temporary file is used by one goroutine.
	writeTempFile = "write.tmp"
	fetchTempFile = "fetch.tmp"
	// nameDigestBytes is how many bytes of a segment's digest its file name contains.
	nameDigestBytes = 16
)

// segmentID identifies a segment before and after it is sealed.
type segmentID struct {
	Stream fsm.StreamID `json:"stream"`
	First  fsm.Offset   `json:"first"`
}

func idOf(seg *fsm.Segment) segmentID { return segmentID{seg.Stream, seg.First} }

func (id segmentID) filePrefix() string { return fmt.Sprintf("%d-%s-", id.Stream, id.First) }

// fileName returns the segment's file name, which includes the digest. A restored or recovered cluster, or a
// diverged node, can have other records at the same offsets, and its files must not be mistaken for this one.
func (id segmentID) fileName(digest []byte) string {
	return fmt.Sprintf("%s%x%s", id.filePrefix(), digest[:min(len(digest), nameDigestBytes)], fileSuffix)
}

// sealedSegment is a catalogue entry with the name of its file.
type sealedSegment struct {
	*fsm.Segment
	name string
}

func withFileName(seg *fsm.Segment) sealedSegment {
	return sealedSegment{seg, idOf(seg).fileName(seg.Digest)}
}

// sealedSegments returns all sealed segments of c, ordered by stream and then oldest first.
func sealedSegments(c *fsm.Catalogue) (all []sealedSegment) {
	for _, stream := range c.Streams {
		for _, seg := range stream.Segments {
			if seg.State == fsm.SegmentSealed {
				all = append(all, withFileName(seg))
			}
		}
	}
	return all
}

// isListedIn reports whether the segment is still sealed in a catalogue.
func (seg sealedSegment) isListedIn(c *fsm.Catalogue) bool {
	stream := c.Stream(seg.Stream)
	if stream == nil {
		return false
	}
	i := stream.Search(seg.First)
	return i < stream.Len() && stream.At(i).First == seg.First && stream.At(i).State == fsm.SegmentSealed
}

// directory holds the segment files. A file gets its final name only when it is complete and synced.
type directory struct {
	fs   vfs.FS
	path string
}

func newDirectory(cfg Config) directory {
	return directory{cmp.Or(cfg.FS, vfs.Default), cfg.Dir}
}

func (d directory) pathOf(name string) string { return d.fs.PathJoin(d.path, name) }

func (d directory) listSegmentFiles() (names []string, err error) {
	all, err := d.fs.List(d.path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	for _, name := range all {
		if strings.HasSuffix(name, fileSuffix) {
			names = append(names, name)
		}
	}
	return names, err
}

func (d directory) createTemp(temporary string) (vfs.File, error) {
	if err := d.fs.MkdirAll(d.path, 0o700); err != nil {
		return nil, err
	}
	f, err := d.fs.Create(d.pathOf(temporary), vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, err
	}
	// One large sync at the end would delay those of the Raft log.
	return vfs.NewSyncingFile(f, vfs.SyncingFileOptions{BytesPerSync: 1 << 20}), nil
}

// commit durably renames a synced temporary file to name, and returns its size.
func (d directory) commit(temporary, name string) (int64, error) {
	info, err := d.fs.Stat(d.pathOf(temporary))
	if err != nil {
		return 0, err
	}
	if err := d.fs.Rename(d.pathOf(temporary), d.pathOf(name)); err != nil {
		return 0, err
	}
	// The parent is synced too, because the directory itself may be new.
	return info.Size(), errors.Join(fsm.SyncDir(d.fs, d.path), fsm.SyncDir(d.fs, d.fs.PathDir(d.path)))
}

func (d directory) remove(name string) error {
	if err := d.fs.Remove(d.pathOf(name)); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// removeTempFiles deletes what interrupted writes left. Errors are ignored: the next write overwrites it.
func (d directory) removeTempFiles() {
	_ = d.remove(writeTempFile)
	_ = d.remove(fetchTempFile)
}

// writeVerified has fill write a temporary file, syncs it, and deletes it unless it verifies against seg.
func (d directory) writeVerified(temporary string, seg *fsm.Segment, fill func(io.Writer) error) error {
	f, err := d.createTemp(temporary)
	if err != nil {
		return err
	}
	if err = fill(f); err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = d.verify(temporary, seg, func() error { return nil })
	}
	if err != nil {
		return errors.Join(err, d.remove(temporary))
	}
	return nil
}

// verify reads a whole file and compares its digest with that of seg. An error from afterEntry aborts it.
func (d directory) verify(name string, seg *fsm.Segment, afterEntry func() error) error {
	got, err := segment.Verify(d.fs, d.pathOf(name), afterEntry)
	if err == nil && !bytes.Equal(got.Digest[:], seg.Digest) {
		err = fmt.Errorf("%w: its records do not match the digest in the catalogue", segment.ErrDamaged)
	}
	return err
}
