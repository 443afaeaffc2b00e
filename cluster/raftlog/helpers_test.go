package raftlog

import (
	"errors"
	"testing"

	"go.uber.org/goleak"

	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func noError(t testing.TB, errs ...error) {
	t.Helper()
	require.NoError(t, errors.Join(errs...))
}

// openLog is Open on the real disk.
func openLog(dir string, size int64, covered uint64) (*Store, error) {
	return Open(nil, dir, size, covered)
}

// readLog is readLogAfter for a log without a snapshot.
func readLog(dir string) (*readOnlyLog, error) { return readLogAfter(dir, 0) }

// readLogAfter is OpenReadOnly with access to the repairs.
func readLogAfter(dir string, covered uint64) (*readOnlyLog, error) {
	log, err := OpenReadOnly(dir, covered)
	r, _ := log.(*readOnlyLog)
	return r, err
}
