package spec

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/connector/mapping"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/playback"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// Limits on a connector's topic filters, and on a bridge's messages in flight.
const (
	maxFilters = 500
	MaxWindow  = 1000
)

func fullMatch(pattern, text string) bool {
	return regexp.MustCompile("^(" + pattern + ")$").MatchString(text)
}

func (s *Spec) check() error {
	if !fullMatch(`[A-Za-z0-9][A-Za-z0-9._-]{0,63}`, s.Name) {
		return fault.ConnectorNameInvalid.New(s.Name)
	}
	var kinds []func() error
	if s.MQTT != nil {
		kinds = append(kinds, s.MQTT.check)
	}
	if s.Postgres != nil {
		kinds = append(kinds, s.Postgres.check)
	}
	if s.Kafka != nil {
		kinds = append(kinds, s.Kafka.check)
	}
	if s.Webhook != nil {
		kinds = append(kinds, s.checkWebhook)
	}
	if len(kinds) != 1 {
		return errors.New("a connector must have exactly one of the sections mqtt, postgres, kafka and webhook")
	}
	return cmp.Or(s.checkToken(), s.checkFilters(), s.checkSince(), s.checkProxy(), s.Queue.check(), s.Rate().check(), kinds[0](), s.checkMap())
}

// CheckMoveKeys refuses the keys of a migration in any connector but the one with the given name, and a
// rate in that one, whose test messages and corrections of wills cannot wait.
func (s *Spec) CheckMoveKeys(name string) error {
	switch {
	case s.Name == name && s.Rate() != "":
		return fmt.Errorf("the connector named %s serves mqcluster move, and cannot have a rate: remove it", name)
	case s.MQTT == nil || s.Name == name:
	case s.MQTT.Passwords:
		return fmt.Errorf("mqtt.passwords applies only to the connector named %s: see mqcluster move", name)
	case s.MQTT.LeaveSessions:
		return fmt.Errorf("mqtt.leave_sessions applies only to the connector named %s: see mqcluster move", name)
	}
	return nil
}

func (s *Spec) checkFilters() error {
	switch {
	case s.MQTT != nil && len(s.From)+len(s.QoS0) > 0:
		return errors.New("from and qos0 do not apply to a bridge: use mqtt.topics to select its messages")
	case s.MQTT == nil && len(s.From) == 0:
		return errors.New("from is missing: specify which messages to deliver, such as from: [plant/#]")
	case len(s.Topics()) > maxFilters || len(s.QoS0) > maxFilters:
		return fault.ConnectorFilterLimit.New(maxFilters)
	}
	for _, filter := range slices.Concat(s.From, s.QoS0) {
		if err := checkFilter(filter); err != nil {
			return err
		}
		if playback.HasHistoryPrefix(filter) {
			return fault.ConnectorFilterReplay.New(filter)
		}
		if !slices.ContainsFunc(s.From, func(from string) bool { return topics.Covers(from, filter) }) {
			return fault.ConnectorQoS0Uncovered.New(filter)
		}
	}
	return nil
}

func checkFilter(filter string) error {
	if err := topics.ValidFilter(filter); err != nil {
		return fault.ConnectorFilterInvalid.New(filter, err)
	}
	if _, _, shared := topics.SplitShared(filter); shared {
		return fault.ConnectorFilterShared.New(filter)
	}
	return nil
}

func (s *Spec) checkMap() error {
	if s.Map != nil && s.MQTT != nil {
		return errors.New("map applies only to sinks: a bridge forwards messages unchanged")
	}
	if s.Postgres != nil {
		if err := s.Postgres.checkFields(s.Map); err != nil {
			return err
		}
	}
	if s.Mapping() == nil {
		return nil
	}
	_, err := mapping.Compile(s.Mapping())
	if err == nil && s.Mapping().Sparkplug {
		err = s.checkBirths()
	}
	return err
}

// checkBirths checks that the filters queue the Sparkplug birth messages for all data that they match.
// Sparkplug publishes both at QoS 0, and only the Raft log keeps them in order.
func (s *Spec) checkBirths() error {
	for _, filter := range s.From {
		prefix, rest, _ := topics.CutSparkplug(filter)
		birth := strings.Split(rest, "/")
		if len(birth) > 2 && (birth[2] == "NDATA" || birth[2] == "DDATA") {
			birth[2] = birth[2][:1] + "BIRTH"
		}
		for _, need := range []string{filter, prefix + strings.Join(birth, "/")} {
			covers := func(other string) bool { return topics.Covers(other, need) }
			if !slices.ContainsFunc(s.From, covers) {
				return fault.ConnectorNeedsBirths.New(need)
			}
			if !slices.ContainsFunc(s.QoS0, covers) {
				return fault.ConnectorNeedsQoS0.New(need)
			}
		}
	}
	return nil
}

func (s *Spec) checkSince() error {
	switch {
	case s.Since == "":
		return nil
	case s.MQTT != nil:
		return errors.New("since does not apply to a bridge, which would issue old commands again: remove it")
	case s.Map != nil && s.Map.Sparkplug:
		return fault.ConnectorSinceSparkplug.New()
	}
	_, err := s.SinceMillis(time.Now())
	return err
}
