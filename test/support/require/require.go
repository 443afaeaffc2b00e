// Package require has the check with which tests stop at an unexpected error.
package require

// T is the part of testing.T and of rapid.T that ends a test.
type T interface {
	Helper()
	Fatal(args ...any)
}

// NoError fails the test and ends it if err is not nil.
func NoError(t T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
