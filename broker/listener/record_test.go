package listener

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"encoding/binary"
	"io"
	"net"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/require"
)

// wiretap notes what arrives.
type wiretap struct {
	net.Conn
	seen bytes.Buffer
}

func (w *wiretap) Read(p []byte) (int, error) {
	n, err := w.Conn.Read(p)
	w.seen.Write(p[:n])
	return n, err
}

// largest is the longest record of application data that arrived whole.
func (w *wiretap) largest() (length int) {
	const header, applicationData = 5, 23
	for b := w.seen.Bytes(); len(b) >= header; {
		n := int(binary.BigEndian.Uint16(b[3:]))
		if b[0] == applicationData {
			length = max(length, n)
		}
		b = b[min(len(b), header+n):]
	}
	return length
}

// TestMaxRecordSize reads what a listener sends as it is on the wire: no record is
// larger than the client's buffer, and none is smaller than need be.
func TestMaxRecordSize(t *testing.T) {
	const overhead = 24 // of AES-GCM in TLS 1.2; less in 1.3
	message := make([]byte, 200_000)
	_, _ = rand.Read(message)
	for name, tt := range map[string]struct{ limit, want int }{
		"off":      {0, 16384},
		"smallest": {512, 512},
		"1 KiB":    {1024, 1024},
		"largest":  {16384, 16384},
	} {
		for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
			t.Run(name+" "+tls.VersionName(version), func(t *testing.T) {
				server, client := settings(t)
				h := open(t, Config{Kind: KindTLS, MaxRecordSize: tt.limit}, withTLS(server))
				client.MinVersion, client.MaxVersion = version, version
				tap := &wiretap{Conn: h.dial(t)}
				c := tls.Client(tap, client)
				require.NoError(t, c.Handshake())
				tap.seen.Reset() // in TLS 1.3 the handshake looks like data
				sent := make(chan error, 1)
				go func() {
					_, err := c.Write(message)
					sent <- err
				}()
				got := make([]byte, len(message))
				if _, err := io.ReadFull(c, got); err != nil || !bytes.Equal(got, message) {
					t.Fatalf("what came back is not what was sent: %v", err)
				}
				require.NoError(t, <-sent)
				if most := tap.largest(); most < tt.want || most > tt.want+overhead {
					t.Errorf("the largest record has %d bytes, want %d and what encryption adds", most, tt.want)
				}
			})
		}
	}
}

func TestMaxRecordSizeIsChecked(t *testing.T) {
	for _, size := range []int{-1, 1, 511, 16385} {
		if err := (Config{Name: "l", Address: "127.0.0.1:0", Kind: KindTLS, MaxRecordSize: size}).Validate(); err == nil {
			t.Errorf("records of %d bytes are accepted", size)
		}
	}
	if err := (Config{Name: "l", Address: "127.0.0.1:0", Kind: KindTCP, MaxRecordSize: 1024}).Validate(); err == nil {
		t.Error("a listener without TLS has a size of TLS records")
	}
}
