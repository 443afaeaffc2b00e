package ca

import (
	"bytes"
	"testing"
	"time"

	mtls "github.com/mqcluster/mqcluster/tls"

	"github.com/mqcluster/mqcluster/test/support/require"
)

// A secret opens with its CA and under its name, and in no other way.
func TestSeal(t *testing.T) {
	var cas [2]*mtls.CA
	for i := range cas {
		var err error
		cas[i], err = mtls.NewCA("0123456789abcdef", time.Now())
		require.NoError(t, err)
	}
	plain := []byte("open sesame")
	sealed, _ := sealWith(cas[0], "a", plain)
	if again, err := sealWith(cas[0], "a", plain); err != nil || !bytes.Equal(sealed, again) || bytes.Contains(sealed, plain) {
		t.Fatalf("%q, then %q: %v", sealed, again, err)
	}
	_, box, _ := bytes.Cut(sealed, []byte(" "))
	for i, c := range []struct {
		ca   *mtls.CA
		name string
		box  []byte
	}{{cas[0], "a", box}, {cas[1], "a", box}, {cas[0], "b", box}, {cas[0], "a", box[:len(box)-1]}, {cas[0], "a", nil}} {
		if got, err := unsealWith(c.ca, c.name, c.box); (err == nil) != (i == 0) || i == 0 && !bytes.Equal(got, plain) {
			t.Errorf("case %d: %q, %v", i, got, err)
		}
	}
}
