package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"testing"
)

func TestFlippedBitNeverChangesTheRecord(t *testing.T) {
	d := Dir(t.TempDir())
	want := Record{ClusterID: "c", Node: "n1", Store: "0123", Peers: map[string]string{"n2": "a:1"}, Recovering: true}
	must(t, d.WriteRecord(want))
	data, err := os.ReadFile(d.recordPath())
	must(t, err)
	for bit := range 8 * len(data) {
		data[bit/8] ^= 1 << (bit % 8)
		must(t, os.WriteFile(d.recordPath(), data, 0o600))
		if got, err := d.ReadRecord(); err == nil && !reflect.DeepEqual(got, want) {
			t.Fatalf("read %+v from %s", got, data)
		}
		data[bit/8] ^= 1 << (bit % 8)
	}
}

func TestRecordOfAReleasedVersionHasNoChecksum(t *testing.T) {
	d := Dir(t.TempDir())
	must(t, os.WriteFile(d.recordPath(), []byte(`{"node": "n1", "store": "0123"}`), 0o600))
	if got, err := d.ReadRecord(); err != nil || got.Store != "0123" {
		t.Errorf("read %+v: %v", got, err)
	}
}

func TestPrepareDeletesOnlyAnUnfinishedAttempt(t *testing.T) {
	for _, part := range []string{"raft", "state", "history"} {
		for _, unfinished := range []bool{false, true} {
			d := Dir(t.TempDir())
			file := filepath.Join(string(d), part, "data")
			err := errors.Join(os.Mkdir(filepath.Dir(file), 0o700), os.WriteFile(file, nil, 0o600), d.BeginCreation())
			if !unfinished {
				err = errors.Join(err, d.WriteRecord(Record{}), os.Remove(d.recordPath()))
			}
			must(t, err)
			if err := d.Prepare(); (err == nil) != unfinished || exists(file) == unfinished {
				t.Errorf("%s, unfinished %v: prepared with %v, data kept %v", part, unfinished, err, exists(file))
			}
		}
	}
}

// A join with the ID of a store that has voted would bring that voter back with an empty log.
func TestOnlyARetryReusesTheStoreID(t *testing.T) {
	d := Dir(t.TempDir())
	begin := func() string {
		err := errors.Join(d.Prepare(), d.BeginCreation())
		id, errID := d.StoreID()
		must(t, errors.Join(err, errID))
		return id
	}
	first := begin()
	if retry := begin(); retry != first {
		t.Errorf("the retry has store %s instead of %s", retry, first)
	}
	must(t, errors.Join(d.WriteRecord(Record{Store: first}), os.Remove(d.recordPath())))
	if begin() == first {
		t.Error("the store ID has outlived its node")
	}
}
