// Package samples stores a node's message counts of the last ten minutes, and keeps them across restarts.
// Otherwise the charts would show too few clients for the time before a node restarted.
package samples

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/api"
)

const (
	// MaxSamples is the capacity of a Ring: ten minutes at one sample per Interval.
	MaxSamples = 300
	// Interval is the time between two calls of Ring.Add.
	Interval = 2 * time.Second

	recordSize = 64
)

// Ring holds the latest samples in memory and in a file of a fixed size. The file is never synced: it
// survives a crash of the process, but a power failure may lose the last half minute.
type Ring struct {
	file *os.File // nil if it could not be opened

	mu       sync.Mutex
	samples  []timedSample // oldest first
	nextSlot int           // the record of the file that Add writes next
}

type timedSample struct {
	at time.Time
	api.Sample
}

// Open loads the file's samples of the last ten minutes. After an error the ring works in memory only.
func Open(path string) (*Ring, error) {
	r := &Ring{}
	file, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return r, fmt.Errorf("the node's recent rates will not survive a restart: %w", err)
	}
	text := make([]byte, MaxSamples*recordSize)
	n, err := file.ReadAt(text, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return r, errors.Join(fmt.Errorf("cannot read the node's recent rates: %w", err), file.Close())
	}
	r.file = file
	newest := time.Time{}
	for i := range n / recordSize {
		s, ok := decode(text[i*recordSize:][:recordSize])
		if age := time.Since(s.at); !ok || age < 0 || age > MaxSamples*Interval {
			continue
		}
		if s.at.After(newest) {
			newest, r.nextSlot = s.at, (i+1)%MaxSamples
		}
		r.samples = append(r.samples, s)
	}
	slices.SortFunc(r.samples, func(a, b timedSample) int { return a.at.Compare(b.at) })
	return r, nil
}

// Add stores a sample with the current time, and drops the oldest if full. Only one goroutine may call it.
func (r *Ring) Add(s api.Sample) error {
	now := timedSample{time.Now(), s}
	r.mu.Lock()
	if len(r.samples) >= MaxSamples {
		r.samples = slices.Delete(r.samples, 0, 1)
	}
	r.samples = append(r.samples, now)
	at := int64(r.nextSlot * recordSize)
	r.nextSlot = (r.nextSlot + 1) % MaxSamples
	r.mu.Unlock()
	if r.file == nil {
		return nil
	}
	_, err := r.file.WriteAt(encode(now), at)
	return err
}

// Recent returns the samples of the last ten minutes with their ages, oldest first.
func (r *Ring) Recent() []api.Sample {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := make([]api.Sample, 0, len(r.samples))
	for _, s := range r.samples {
		if s.Age = time.Since(s.at).Milliseconds(); s.Age <= (MaxSamples * Interval).Milliseconds() {
			out = append(out, s.Sample)
		}
	}
	return out
}

// Close closes the file.
func (r *Ring) Close() error {
	if r.file == nil {
		return nil
	}
	return r.file.Close()
}

// fields returns pointers to the sample's numbers, in their order in a record.
func (s *timedSample) fields() []*int64 {
	return []*int64{&s.In, &s.Out, &s.BytesIn, &s.BytesOut, &s.Dropped, &s.Connected}
}

// encode returns a record of the file: the time in Unix milliseconds, the fields, and a CRC-32 of both.
func encode(s timedSample) []byte {
	text := binary.LittleEndian.AppendUint64(make([]byte, 0, recordSize), uint64(s.at.UnixMilli()))
	for _, f := range s.fields() {
		text = binary.LittleEndian.AppendUint64(text, uint64(*f))
	}
	return binary.LittleEndian.AppendUint64(text, uint64(crc32.ChecksumIEEE(text)))
}

func decode(text []byte) (s timedSample, ok bool) {
	word := func(i int) uint64 { return binary.LittleEndian.Uint64(text[8*i:]) }
	s.at = time.UnixMilli(int64(word(0)))
	for i, f := range s.fields() {
		*f = int64(word(i + 1))
	}
	return s, word(7) == uint64(crc32.ChecksumIEEE(text[:recordSize-8]))
}
