package broker

import (
	"encoding/hex"
	"errors"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/require"
)

// say sends bytes over a connection of its own and returns as many as are wanted of
// those that come back. Both are hexadecimal and may have spaces; a dot is the end of
// the connection.
func say(t *testing.T, n *node, sent, want string) string {
	t.Helper()
	b, err := hex.DecodeString(strings.ReplaceAll(sent, " ", ""))
	require.NoError(t, err)
	conn := n.dial()
	defer conn.Close()
	_, err = conn.Write(b)
	require.NoError(t, err)
	_ = conn.SetReadDeadline(time.Now().Add(waitTimeout()))
	want = strings.ReplaceAll(want, " ", "")
	got := make([]byte, (len(want)+1)/2) // one more than there are, if there is a dot
	k, err := io.ReadFull(conn, got)
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return hex.EncodeToString(got[:k]) + " and then nothing"
	case err != nil:
		return hex.EncodeToString(got[:k]) + "."
	}
	return hex.EncodeToString(got)
}

// Clients of MQTT 3.1 set bits that it does not use, and clients before MQTT 5 write
// the remaining length in more bytes than it needs. Each of them ends with a PINGREQ,
// so that a connection which is closed too early is noticed.
func TestBytesThatClientsSend(t *testing.T) { onVirtualTime(t, testBytesThatClientsSend) }
func testBytesThatClientsSend(t *testing.T) {
	const (
		connect31  = "100f 0006 4d5149736470 03 02 003c 0001 70"
		connect311 = "100d 0004 4d515454 04 02 003c 0001 70"
	)
	n := newCluster(t, 1, Config{}).nodes[0]
	for _, tt := range []struct {
		name, sent, want string // want ends with a dot where the node closes the connection
	}{
		{"3.1, flag bit 0", "100f 0006 4d5149736470 03 03 000a 0001 70 c000", "20020000 d000"},
		{"3.1, flags of CONNECT's header", "140f 0006 4d5149736470 03 02 000a 0001 70 c000", "20020000 d000"},
		{"3.1, flags of PINGREQ", connect31 + "c200", "20020000 d000"},
		{"3.1, flags of PUBACK", connect31 + "42020001 c000", "20020000 d000"},
		{"3.1, flags of SUBSCRIBE", connect31 + "8306 0001 0001 71 00", "20020000 9003000100"},
		{"3.1.1, flags of PINGREQ", connect311 + "c200", "20020000."},
		{"3.1, length of two bytes", "108f00 0006 4d5149736470 03 02 003c 0001 70 c08000", "20020000 d000"},
		{"3.1.1, length of two bytes", "108d00 0004 4d515454 04 02 003c 0001 70 308400 0001 61 78 c08000", "20020000 d000"},
		{"3.1.1, length of four bytes", "108d808000 0004 4d515454 04 02 003c 0001 70 c080808000", "20020000 d000"},
		{"3.1.1, length of five bytes", connect311 + "c08080808000", "20020000."},
		{"a bridge's 3.1.1", "100d 0004 4d515454 84 02 003c 0001 70 c000", "20020000 d000"},
		{"a bridge's 3.1", "100f 0006 4d5149736470 83 02 003c 0001 70 c000", "20020000 d000"},
		{"5, Maximum Packet Size 20", "1013 0004 4d515454 05 02 003c 05 2700000014 0001 70 c000", "200e 0000 0b 2103e8 220040 2700100000 d000"},
		{"level 0x85", "100d 0004 4d515454 85 02 003c 0001 70", "20020001."},
		{"level 3 of the name MQTT", "100d 0004 4d515454 03 02 003c 0001 70", "20020001."},
	} {
		if got := say(t, n, tt.sent, tt.want); got != strings.ReplaceAll(tt.want, " ", "") {
			t.Errorf("%s: answered %s, want %s", tt.name, got, tt.want)
		}
	}
}
