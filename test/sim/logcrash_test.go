package sim

import (
	"bytes"
	"errors"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
)

const (
	// sectorSize is the most that a disk writes atomically.
	sectorSize = 512
	pageSize   = 4096
)

// crash makes every further change fail, and copies the files to dir as the next start finds them. The crashed
// process keeps its own files, because it goes on reading them until it is reaped.
//
// Without a loss of power the kernel still has the unsynced changes, so they stay unsynced in the copy.
func (l *logFiles) crash(dir string, power bool, rng *rand.Rand) (*logFiles, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.frozen = true
	next := newLogFiles(dir)
	next.lastAppend = l.lastAppend
	if err := os.CopyFS(dir, os.DirFS(l.dir)); err != nil {
		return next, err
	}
	if !power {
		next.oldData, next.oldEntries = maps.Clone(l.oldData), maps.Clone(l.oldEntries)
		delete(next.oldData, boltName) // A transaction that was in flight counts as complete.
		return next, nil
	}
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(l.oldData)) {
		now, err := l.read(name)
		if err != nil {
			return next, err
		}
		tear := tearWrites
		if strings.HasPrefix(name, boltName) {
			tear = tearTransaction
		}
		errs = append(errs, os.WriteFile(next.path(name), tear(l.oldData[name], now.data, rng), 0o600))
	}
	for _, name := range slices.Sorted(maps.Keys(l.oldEntries)) {
		switch old := l.oldEntries[name]; {
		case rng.IntN(2) == 0: // The change of this name has reached the disk.
		case old.exists:
			errs = append(errs, os.WriteFile(next.path(name), old.data, 0o600))
		default:
			errs = append(errs, os.RemoveAll(next.path(name)))
		}
	}
	return next, errors.Join(errs...)
}

// tearWrites returns what a power cut leaves of a file whose unsynced writes have changed it from old to now. Each
// sector is either old or new. A file that has grown may have any length in between, with zeros in the lost sectors.
func tearWrites(old, now []byte, rng *rand.Rand) []byte {
	torn := extend(old, len(now))[:len(now)]
	var changed []int
	for at := 0; at < len(now); at += sectorSize {
		if end := min(at+sectorSize, len(now)); !bytes.Equal(torn[at:end], now[at:end]) {
			changed = append(changed, at)
		}
	}
	for _, at := range survivingSectors(changed, rng) {
		copy(torn[at:], now[at:min(at+sectorSize, len(now))])
	}
	if grown := len(now) - len(old); grown > 0 && rng.IntN(2) == 0 {
		return torn[:len(old)+rng.IntN(grown)/sectorSize*sectorSize]
	}
	return torn
}

// survivingSectors draws those of the changed sectors that reach the disk. Sectors are given by their offsets, in order.
func survivingSectors(changed []int, rng *rand.Rand) []int {
	if len(changed) == 0 {
		return nil
	}
	var lost func(at int) bool
	switch rng.IntN(8) {
	case 0:
		return nil
	case 1:
		return changed
	case 2: // The disk writes in order, and stops somewhere.
		return changed[:rng.IntN(len(changed))]
	case 3, 4: // It writes the first page last.
		first := changed[0] / pageSize
		lost = func(at int) bool { return at/pageSize == first }
	case 5: // It loses a single sector.
		one := changed[rng.IntN(len(changed))]
		lost = func(at int) bool { return at == one }
	case 6: // It writes pages in any order.
		pages := rng.Uint64()
		lost = func(at int) bool { return pages>>(at/pageSize%64)&1 == 0 }
	default: // It writes sectors in any order.
		lost = func(int) bool { return rng.IntN(2) == 0 }
	}
	return slices.DeleteFunc(changed, lost)
}

// tearTransaction is tearWrites for a bbolt transaction. bbolt syncs the data pages before it writes one of the two
// meta pages at the start of the file. So either the transaction is complete, or both meta pages are old.
func tearTransaction(old, now []byte, rng *rand.Rand) []byte {
	if rng.IntN(3) == 0 {
		return now
	}
	torn := tearWrites(old, now, rng)
	copy(torn, extend(old[:min(len(old), 2*os.Getpagesize())], 2*os.Getpagesize()))
	return torn
}
