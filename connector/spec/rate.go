package spec

import (
	"strconv"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/internal/fault"
)

// Rate limits a bridge's outgoing messages or a webhook's requests. It is written as 100/s, 20/m or 75/h. A
// plain number is per second, like a node's rates.
type Rate string

// Rate returns the connector's rate, or "" if it has none.
func (s *Spec) Rate() Rate {
	switch {
	case s.MQTT != nil:
		return s.MQTT.Rate
	case s.Webhook != nil:
		return s.Webhook.Rate
	}
	return ""
}

// Limit returns the count and the period of a valid rate. The count is 0 if r is empty.
func (r Rate) Limit() (count int, period time.Duration) {
	number, unit, _ := strings.Cut(string(r), "/")
	count, _ = strconv.Atoi(number)
	return count, map[string]time.Duration{"": time.Second, "s": time.Second, "m": time.Minute, "h": time.Hour}[unit]
}

func (r Rate) check() error {
	if !fullMatch(`|[1-9][0-9]{0,5}(/[smh])?`, string(r)) {
		return fault.ConnectorRateInvalid.New(r)
	}
	return nil
}
