package broker

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"
	"syscall"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// Only a connection's node knows why it ended. The node writes the reason to the server log, and to the
// disconnect record (logpb.Release) for the device's timeline.

// maxDetailBytes limits the detail text of a disconnect record, which may quote the client's input.
const maxDetailBytes = 256

// classifyNetError returns the disconnect reason for the error of a failed read or write.
func classifyNetError(err error) (cause fsm.DisconnectReason, detail string) {
	switch {
	case err == nil: // the reader stopped without an error: it panicked
		return fsm.ReasonServerError, ""
	case errors.Is(err, syscall.ECONNRESET):
		return fsm.ReasonReset, ""
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, syscall.EPIPE):
		return fsm.ReasonClosed, ""
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		err = errno // without the addresses of the socket
	}
	return fsm.ReasonNetworkError, err.Error()
}

// classifyViolation returns the disconnect reason for the MQTT 5 code with which a packet was refused.
func classifyViolation(code byte) fsm.DisconnectReason {
	switch code {
	case codec.ReasonPacketTooLarge, codec.ReasonReceiveMaximumExceeded, codec.ReasonQuotaExceeded:
		return fsm.ReasonLimit
	case codec.ReasonNotAuthorized: // a re-authentication failed
		return fsm.ReasonAccessRevoked
	}
	return fsm.ReasonProtocolError
}

// clientCloseInfo returns the disconnect reason that corresponds to the client's DISCONNECT packet.
func (in *readerState) clientCloseInfo() closeInfo {
	const withWill = 0x04
	switch in.code {
	case codec.ReasonSuccess:
		return closeInfo{cause: fsm.ReasonDisconnect}
	case withWill:
		return closeInfo{cause: fsm.ReasonDisconnectWithWill}
	}
	return closeInfo{cause: fsm.ReasonDisconnectWithWill, detail: fmt.Sprintf("reason code 0x%02X", in.code)}
}

// detailText returns the detail, truncated and as valid UTF-8, which protobuf requires.
func (s closeInfo) detailText() string {
	text := cmp.Or(s.detail, s.text)
	return strings.ToValidUTF8(text[:min(len(text), maxDetailBytes)], "")
}

// addDisconnectReason adds to rel why the connection ended, and the age of the client's last packet.
func (c *client) addDisconnectReason(rel *logpb.Release, end closeInfo) {
	if c.inProcess != nil {
		return
	}
	rel.Reason, rel.Detail = uint32(end.cause), c.denied.addTotalTo(end.detailText())
	rel.QuietMs = uint64(c.flow.quietTime(c.b.tick.Load()).Milliseconds())
}

// logConnect and logDisconnect write to the server log if LogConnections is set, and may block. Text that the
// client chose goes into attributes, which the log handlers escape.
func (who *identity) logConnect(version byte, resumed bool) {
	if who.b.Config().LogConnections {
		who.b.log.Info("client connected", append(who.logAttrs(), "listener", who.info.Listener, "protocol", version, "resumed", resumed)...)
	}
}

func (c *client) logDisconnect(end closeInfo) {
	if !c.b.Config().LogConnections || c.inProcess != nil {
		return
	}
	attrs := append(c.logAttrs(), "reason", end.cause.String())
	if detail := end.detailText(); detail != "" {
		attrs = append(attrs, "detail", detail)
	}
	c.b.log.Info("client disconnected", attrs...)
}

// logAttrs returns the server log attributes that identify the client.
func (who *identity) logAttrs() []any {
	return []any{"client", shortenName(who.id), "user", shortenName(who.user), "address", who.info.Remote.String()}
}
