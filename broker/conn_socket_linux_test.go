package broker

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestBytesWrittenIncludeUnacknowledgedOnes(t *testing.T) {
	t.Parallel()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()
	reader, err := new(net.Dialer).DialContext(t.Context(), "tcp", listener.Addr().String())
	require.NoError(t, err)
	defer reader.Close()
	writer, err := listener.Accept()
	require.NoError(t, err)
	defer writer.Close()

	before, _ := bytesWrittenTo(writer)
	var sent int
	until(t, func() bool {
		require.NoError(t, writer.SetWriteDeadline(time.Now().Add(10*time.Millisecond)))
		n, err := writer.Write(make([]byte, 1<<20))
		sent += n
		return err != nil && sent > 0
	}, "the socket takes everything")
	want := before + uint64(sent)
	if written, known := bytesWrittenTo(writer); !known || written < want {
		t.Errorf("%d bytes count as written (known: %v), want %d", written, known, want)
	}

	_, err = io.CopyN(io.Discard, reader, int64(sent))
	require.NoError(t, err)
	until(t, func() bool {
		s, _ := tcpStateOf(writer)
		written, _ := bytesWrittenTo(writer)
		return s.acked == want && written == want
	}, "the bytes written and acknowledged differ from those that the peer has read")
}
