package broker

import (
	"cmp"
	"context"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"os"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// refusal is an error that rejects a CONNECT, with the reason code and reason string for CONNACK.
type refusal struct {
	reason byte
	text   string
}

func (r *refusal) Error() string { return r.text }

// The reasons for a refusal, as they appear in the server log and in the reason label of refusals_total.
const (
	refusedCredentials = "credentials"
	refusedDisabled    = "disabled"
	refusedBanned      = "banned"
	refusedThrottled   = "throttled"
	refusedBusy        = "busy"
	refusedAuth        = "authentication" // any other authentication failure
	refusedUnavailable = "unavailable"    // no lease, draining, or the claim failed
	refusedTimeout     = "timeout"        // CONNECT or AUTH did not arrive in time
	refusedProtocol    = "protocol"
	refusedPublish     = problems.PublishDenied
	refusedSubscribe   = problems.SubscribeDenied
	refusedJoin        = "join_denied"
	refusedWill        = "will"
	refusedForeign     = "foreign_session"
	refusedConnections = "user_connections"
	refusedSubscribes  = "subscriptions"
	refusedGroups      = "shared_groups"
	refusedEndedGroups = "ended_groups"
	refusedLevels      = "topic_levels"
	refusedSize        = "packet_size"
	refusedInflight    = "inflight"
	refusedRate        = "message_rate" // the message is delayed, not lost
	refusedBytes       = "byte_rate"    // likewise
	refusedTenant      = "tenant"
	refusedSuspended   = "tenant_suspended"
	refusedTenantQuota = "tenant_quota"
	refusedMemory      = "memory" // the node is low on memory, and the user holds much of it
)

// refusedReasons lists every value of the reason label of refusals_total.
func refusedReasons() []string {
	return []string{
		refusedCredentials, refusedDisabled, refusedBanned, refusedThrottled, refusedBusy, refusedAuth, refusedUnavailable, refusedTimeout, refusedProtocol,
		refusedPublish, refusedSubscribe, refusedWill, refusedForeign, refusedConnections, refusedSubscribes, refusedGroups, refusedLevels,
		refusedJoin, refusedSize, refusedInflight, refusedRate, refusedBytes, refusedMemory, refusedTenant, refusedSuspended, refusedTenantQuota,
		refusedHistoryFilter, refusedNotRecorded, refusedUnreadable, refusedReplayLimit, refusedEndedGroups,
		refusedDelayInvalid, refusedDelayLimit, problems.TenantFlood, problems.QueueRefusing, problems.QoS2Repeated,
	}
}

// recordRefusal counts, logs and traces a refused request of the client. detail holds key-value pairs.
func (who *identity) recordRefusal(reason string, detail ...any) {
	who.reportRefusal(problems.Report{Reason: reason, User: who.user, Detail: detail})
}

// recordLoginFailure maps an authentication error to a refusal reason, and counts, logs and traces it.
// claimedUser is the unverified name that the client sent.
func (who *identity) recordLoginFailure(claimedUser string, err error) {
	r := problems.Report{Reason: refusedAuth, User: cmp.Or(claimedUser, who.user), Detail: []any{"err", err}}
	for _, known := range []struct {
		is            error
		reason, cause string
	}{
		{auth.ErrTenant, refusedTenant, ""}, {auth.ErrSuspended, refusedSuspended, ""},
		{auth.ErrUsernameMismatch, refusedCredentials, problems.WrongUsername}, {auth.ErrAnswer, refusedCredentials, problems.UnusableAnswer},
		{auth.ErrUnknownUser, refusedCredentials, problems.UnknownUser}, {auth.ErrWrongPassword, refusedCredentials, problems.WrongPassword},
		{auth.ErrNoCredentials, refusedCredentials, problems.NoCredentials}, {auth.ErrProof, refusedCredentials, problems.InvalidProof},
		{auth.ErrSource, refusedCredentials, problems.BackendRefused}, {auth.ErrExpired, refusedDisabled, problems.Expired},
		{auth.ErrWithheld, refusedBusy, problems.LockoutGuard},
		{auth.ErrDisabled, refusedDisabled, ""}, {auth.ErrBanned, refusedBanned, ""}, {auth.ErrThrottled, refusedThrottled, ""}, {auth.ErrBusy, refusedBusy, ""},
		{context.DeadlineExceeded, refusedBusy, ""}, {os.ErrDeadlineExceeded, refusedTimeout, ""}, {auth.ErrUnavailable, refusedAuth, problems.Unverifiable},
	} {
		if errors.Is(err, known.is) {
			r.Reason, r.Cause = known.reason, known.cause
			if err.Error() == known.is.Error() { // the error adds nothing to the reason
				r.More, r.Detail = r.Detail, nil
			}
			break
		}
	}
	who.reportRefusal(r)
}

// reportRefusal increments the refusal metric for r.Reason and passes r to reportProblem.
func (who *identity) reportRefusal(r problems.Report) {
	who.b.m.refusals[r.Reason].Inc()
	who.reportProblem(r)
}

// reportProblem adds the client's ID and address to r, and during the login its certificate's subject. It sends
// r to traces and to Deps.Problems, which writes to the server log, so it may block.
func (who *identity) reportProblem(r problems.Report) {
	r.Client, r.Source = who.id, problems.Source(who.info.Remote.Addr()).String()
	r.More = append([]any{"client", who.id, "user", r.User}, r.More...)
	if len(who.info.Certificates) > 0 && !who.accepted.Load() {
		r.Detail = append([]any{"certificate", subjectOf(who.info.Certificates[0])}, r.Detail...)
	}
	who.traceClientEvent(StepRefused, r.String)
	who.b.deps.Problems.Record(r)
}

// subjectOf returns a certificate's subject, short enough to leave room for the reason in a problem's detail.
func subjectOf(cert *x509.Certificate) string {
	const maxLen = 200
	subject := pkix.Name{ExtraNames: cert.Subject.Names} // cert.Subject would print only the last common name
	return cmp.Or(auth.Shorten(subject.String(), maxLen), "without a subject")
}

// authRefusal maps an authentication error to a CONNACK refusal. It does not reveal whether the user name or
// the password was wrong.
func authRefusal(err error) error {
	var r *refusal
	switch {
	case errors.As(err, &r):
		return r
	case errors.Is(err, auth.ErrBusy):
		return &refusal{codec.ReasonServerBusy, auth.ErrBusy.Error()}
	case errors.Is(err, auth.ErrUnknownUser), errors.Is(err, auth.ErrWrongPassword), errors.Is(err, auth.ErrNoCredentials), errors.Is(err, auth.ErrProof),
		errors.Is(err, auth.ErrSource), errors.Is(err, auth.ErrTenant):
		return &refusal{codec.ReasonBadUserNameOrPassword, "user name or password is wrong"}
	case errors.Is(err, auth.ErrSuspended): // A temporary refusal lets the devices return by themselves.
		return &refusal{codec.ReasonServerUnavailable, auth.ErrSuspended.Error()}
	case errors.Is(err, auth.ErrDisabled):
		return &refusal{codec.ReasonBanned, "the user is disabled"}
	case errors.Is(err, auth.ErrExpired):
		return &refusal{codec.ReasonBanned, "the user has expired"}
	case errors.Is(err, auth.ErrBanned):
		return &refusal{codec.ReasonBanned, "the client is banned"}
	case errors.Is(err, auth.ErrThrottled):
		return &refusal{codec.ReasonConnectionRateExceeded, "too many failed logins: try again later"}
	case errors.Is(err, auth.ErrMethod):
		return &refusal{codec.ReasonBadAuthMethod, "the authentication method is not supported"}
	case errors.Is(err, auth.ErrUnavailable):
		return &refusal{codec.ReasonServerUnavailable, "the server cannot verify the credentials right now: try again"}
	case errors.Is(err, os.ErrDeadlineExceeded):
		return &refusal{codec.ReasonServerUnavailable, "the client did not respond in time"}
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return &refusal{codec.ReasonServerUnavailable, "the server is too busy to check the password: try again"}
	}
	return &refusal{codec.ReasonNotAuthorized, "not authorized"}
}

// refuseUnavailable records and returns a Server unavailable refusal of a CONNECT.
func (who *identity) refuseUnavailable(text string) error {
	who.recordRefusal(refusedUnavailable, "err", text)
	return &refusal{codec.ReasonServerUnavailable, text}
}

// recordConnectTimeout records a refusal if err, from reading CONNECT, is a timeout.
func (c *client) recordConnectTimeout(err error) {
	// A WebSocket reports a timeout as a context error.
	timedOut := errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
	if timedOut && !c.shouldStopReading() {
		c.recordRefusal(refusedTimeout, "err", "no CONNECT received within "+c.cfg.ConnectTimeout.String())
	}
}

// isTemporary reports whether the same CONNECT may be accepted later, or by another node.
func (r *refusal) isTemporary() bool {
	switch r.reason {
	case codec.ReasonServerUnavailable, codec.ReasonServerBusy, codec.ReasonQuotaExceeded, codec.ReasonConnectionRateExceeded:
		return true
	}
	return false
}

// refuseConnect queues the CONNACK that rejects a CONNECT for err, if the protocol version has a code for it.
// It returns the error with which to end the connection.
//
// A temporary refusal gets no CONNACK. Many libraries, including MQTT.js, never reconnect after a rejecting
// CONNACK, but do when the connection just closes. Use another server with a Server Reference is no better:
// common clients do not follow it in a CONNACK, and it usually names the load balancer that they retry
// anyway.
func (c *client) refuseConnect(version byte, err error) error {
	c.b.n.refused.Add(1)
	r := &refusal{reason: codec.ReasonUnspecifiedError}
	var ce *codec.Error
	switch {
	case errors.As(err, &r):
		if r.isTemporary() {
			return err
		}
	case errors.As(err, &ce):
		r = &refusal{ce.Reason, ce.Text}
	}
	ack := &packets.Packet{FixedHeader: packets.FixedHeader{Type: packets.Connack}, ProtocolVersion: version, ReasonCode: r.reason}
	switch {
	case version == 5:
		ack.Properties.ReasonString = r.text
		ack.Mods.MaxSize = uint32(c.maxPacketOut)
	case version == 0:
		return err
	default:
		if !hasReturnCode(r.reason) {
			return err
		}
	}
	b, aerr := codec.AppendPacket(nil, ack)
	if aerr != nil {
		return aerr
	}
	c.mu.Lock()
	if !c.out.closing {
		c.out.control = append(c.out.control, b...)
	}
	c.mu.Unlock()
	return err
}

// hasReturnCode reports whether an MQTT 5 reason code has an MQTT 3 CONNACK return code. Without one, the
// connection is closed with no CONNACK.
func hasReturnCode(reason byte) bool {
	switch reason {
	case codec.ReasonUnsupportedVersion, codec.ReasonClientIDNotValid, codec.ReasonBadUserNameOrPassword,
		codec.ReasonNotAuthorized, codec.ReasonBanned, codec.ReasonTopicNameInvalid:
		return true
	}
	return false
}
