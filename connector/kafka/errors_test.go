package kafka

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/connector/sink/sinktest"
)

func TestUserWithOnlyScramSHA256(t *testing.T) {
	t.Parallel()
	for _, answers := range []bool{false, true} {
		k := start(t, kfake.EnableSASL(), kfake.Superuser("SCRAM-SHA-256", "me", "secret"), kfake.Superuser("PLAIN", "plain", "secret"))
		if answers { // kfake closes the connection, whereas Kafka returns an error code.
			k.ControlKey(int16(kmsg.SASLAuthenticate), func(r kmsg.Request) (kmsg.Response, error, bool) {
				answer := r.ResponseKind().(*kmsg.SASLAuthenticateResponse)
				answer.ErrorCode = kerr.SaslAuthenticationFailed.Code
				return answer, nil, true
			})
		}
		_ = write(t, plainSpec(t, k, "", "user: me, password_file: pw"), "d", "a", "1")
		if topic, err := Open(t.Context(), plainSpec(t, k, "", "user: plain, password_file: pw").Kafka, source); err == nil {
			topic.Close()
			t.Error("the password was sent with PLAIN after a refusal")
		}
	}
}

func TestMissingIdempotentWriteIsNamed(t *testing.T) {
	t.Parallel()
	k := start(t)
	k.ControlKey(int16(kmsg.InitProducerID), func(r kmsg.Request) (kmsg.Response, error, bool) {
		k.KeepControl()
		answer := r.ResponseKind().(*kmsg.InitProducerIDResponse)
		answer.ErrorCode = kerr.ClusterAuthorizationFailed.Code
		return answer, nil, true
	})
	s := plainSpec(t, k, "", "")
	_, dryRunErr := DryRun(t.Context(), s.Kafka, source, nil, false)
	for _, err := range []error{dryRunErr, write(t, s, "f", "a", "1")} {
		if !strings.Contains(fmt.Sprint(err), "IdempotentWrite") {
			t.Error(err)
		}
	}
}

func TestAmbiguousErrorIsNarrowedToItsRecord(t *testing.T) {
	t.Parallel()
	for _, code := range []*kerr.Error{kerr.UnknownServerError, kerr.PolicyViolation, kerr.CorruptMessage} {
		k := start(t)
		refuse(k, func(b *kmsg.RecordBatch) *kerr.Error {
			if bytes.Contains(b.Records, []byte("poison")) {
				return code
			}
			return nil
		})
		s := plainSpec(t, k, "", "compression: none")
		topic, batch := open(t, s), sinktest.Messages(t, s, "a", "1", "a", "2", "a", "poison", "a", "4")
		each, _ := errors.AsType[sink.Outcomes](topic.Write(t.Context(), batch))
		if len(each) != len(batch) || sinktest.OutcomeLetters(each, len(batch)) != "ddff" {
			t.Fatalf("%s: %#v", code.Message, each)
		}
		if _, is := errors.AsType[*sink.AmbiguousError](each[2]); !is {
			t.Errorf("%s: %v is not ambiguous", code.Message, each[2])
		}
		if err := topic.Write(t.Context(), batch[3:]); err != nil {
			t.Errorf("after %s: %v", code.Message, err)
		}
	}
}
