package loadgen

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// The values of Config.Scenario. Clients, Members and Count below are fields of Config.
const (
	FanIn     = "fanin"     // Clients publishers, one subscriber
	FanOut    = "fanout"    // one publisher, Clients subscribers
	Pairs     = "pairs"     // Clients publishers, each with its own subscriber
	Rate      = "rate"      // pairs at a fixed total rate, for latency
	Shared    = "shared"    // Clients publishers, and one shared subscription with Members members
	Wildcards = "wildcards" // pairs with wildcard filters, plus two subscribers to all topics
	Connects  = "connect"   // opens and closes connections
	Idle      = "idle"      // measures the memory of idle connections
	Offline   = "offline"   // fills the queues of offline persistent sessions, then drains them
	Broadcast = "broadcast" // sequential messages to Clients offline sessions with the same filter
	Filters   = "filters"   // time for Count distinct filters of Clients connections to reach every node
	Retained  = "retained"  // Count retained topics per publisher, read by a later subscriber
)

// Scenarios returns the names of all scenarios.
func Scenarios() []string {
	return []string{FanIn, FanOut, Pairs, Rate, Shared, Wildcards, Connects, Idle, Offline, Broadcast, Retained, Filters}
}

// Unlimited is the Config.Window that turns off flow control. It is valid only at QoS 0.
const Unlimited = -1

// NullAddress is a pseudo-address that makes Run start a no-op broker in this process and run against it.
const NullAddress = "null"

// Config describes one benchmark run. Fields that are zero get the scenario's default.
type Config struct {
	Scenario string
	// Addrs are host:port, used round-robin. PubAddrs and SubAddrs override them for publishers and subscribers.
	Addrs, PubAddrs, SubAddrs []string
	Version                   byte // 3 (MQTT 3.1), 4 (3.1.1) or 5
	QoS                       byte
	Size                      int // bytes of payload, at least 16
	Clients                   int
	Members                   int // of the shared subscription
	// Count is the number of messages per publisher; in Connects, the total number of connections; in Retained,
	// the number of topics per publisher. If it is 0, publishers run for Duration.
	Count    int
	Duration time.Duration
	// Until, if set, keeps the publishers going after Duration until it is closed.
	Until <-chan struct{}
	// Random fills payloads with bytes that do not compress, instead of zeros.
	Random bool
	// Window limits each publisher's in-flight messages: unacknowledged at QoS 1 and 2, and not yet received
	// by the subscribers at QoS 0. In Connects and Idle, it limits concurrent connection attempts.
	Window int
	// Rate is the total messages per second, each written separately. 0 means as fast as Window allows.
	Rate float64
	// Topics is the number of topics that each publisher of a pair cycles through; its subscriber has a filter
	// for each. With a Duration and no Rate, the duration and CPU time count from when each has been used once.
	Topics int
	// Fillers is the total number of extra wildcard filters that match nothing, spread over the subscribers of
	// the pairs. If it is set, subscribers also use a wildcard for their own publisher's topics.
	Fillers int
	// Batch is the maximum number of messages in one write.
	Batch int
	// Persistent gives subscribers persistent sessions. Connects creates Clients sessions, then resumes them.
	Persistent bool
	// Strict fails the run on duplicate, reordered, misrouted or refused messages at any QoS. None of these
	// should occur unless a node fails.
	Strict bool
	// AfterFill, if set, is called once the broker holds the scenario's state and before any of it is read:
	// the queues of Offline and Broadcast, or the messages of Retained. Filters calls it after probing.
	AfterFill func(context.Context) error
	// TLS is nil for plain TCP. Resume makes Connects resume TLS sessions.
	TLS    *tls.Config
	Resume bool
	// HandshakeOnly makes Connects close each connection after the TLS handshake, to measure only that.
	HandshakeOnly bool
	// Curves are the key exchanges that TLS clients offer, and MaxTLS is their highest version. Zero values mean
	// the defaults of crypto/tls, which prefers a hybrid key exchange that devices do not offer and that costs
	// more than the rest of a resumed handshake.
	Curves   []tls.CurveID
	MaxTLS   uint16
	Username string
	Password string
	// PIDs are processes whose CPU time and memory are measured.
	PIDs []int
	// OnSample, if set, is called each time their usage is read, as at the start and end of a measurement.
	OnSample func()
	// Wait is how long the run may make no progress before it stops waiting for the remaining messages.
	Wait time.Duration
}

// withDefaults fills in the scenario's defaults and validates the result.
func (c Config) withDefaults() (Config, error) {
	if !slices.Contains(Scenarios(), c.Scenario) {
		return c, fmt.Errorf("unknown scenario %q: use one of %s", c.Scenario, strings.Join(Scenarios(), ", "))
	}
	d := scenarioDefaults(c.Scenario)
	c.Clients, c.Size, c.Members, c.Batch = cmp.Or(c.Clients, d.Clients), cmp.Or(c.Size, d.Size), cmp.Or(c.Members, 10), cmp.Or(c.Batch, d.Batch)
	window := 100
	if c.QoS == 0 {
		window = 500
	}
	c.Window = cmp.Or(c.Window, d.Window, window)
	c.Version, c.Rate, c.Wait = cmp.Or(c.Version, 4), cmp.Or(c.Rate, d.Rate), cmp.Or(c.Wait, 5*time.Second)
	if c.Count == 0 && c.Duration == 0 {
		c.Count, c.Duration = d.Count, d.Duration
	}
	if c.Rate > 0 { // allow for three intervals between messages
		c.Wait = max(c.Wait, time.Duration(3*float64(time.Second)/c.Rate))
	}
	if len(c.PubAddrs) == 0 {
		c.PubAddrs = c.Addrs
	}
	if len(c.SubAddrs) == 0 {
		c.SubAddrs = c.Addrs
	}
	return c, c.validate()
}

// scenarioDefaults returns the values that a scenario uses for the fields that are zero.
func scenarioDefaults(scenario string) Config {
	d := Config{Clients: 100, Size: 64, Batch: 64, Duration: 5 * time.Second}
	switch scenario {
	case FanIn:
		d.Clients, d.Size, d.Window = 50, 16, 500
	case FanOut:
		d.Clients = 500
	case Rate:
		d.Rate, d.Batch = 5000, 1
	case Connects:
		d.Count, d.Duration, d.Window = 1000, 0, 16
	case Idle:
		d.Clients, d.Window = 1000, 16
	case Offline:
		d.Clients, d.Count, d.Duration = 10, 1000, 0
	case Broadcast:
		d.Clients, d.Count, d.Duration, d.Window, d.Batch = 1000, 20, 0, 1, 1
	case Retained:
		d.Clients, d.Count, d.Duration = 10, 1000, 0
	case Filters:
		d.Clients, d.Count, d.Duration = 100, 100_000, 0
	}
	return d
}

func (c Config) validate() error {
	switch {
	case len(c.PubAddrs) == 0 || len(c.SubAddrs) == 0:
		return errors.New("no broker address was specified: use --addr HOST:PORT, or --pub-addr and --sub-addr")
	case c.Version < 3 || c.Version > 5:
		return fmt.Errorf("invalid MQTT version %d: use 3 (3.1), 4 (3.1.1) or 5", c.Version)
	case c.QoS > 2:
		return fmt.Errorf("invalid QoS %d: use 0, 1 or 2", c.QoS)
	case c.Size < headerSize:
		return fmt.Errorf("a payload of %d bytes is too small: message tracking needs at least %d", c.Size, headerSize)
	case c.Size > 16<<20:
		return fmt.Errorf("a payload of %d bytes is larger than the 16 MiB that brokers accept", c.Size)
	case c.Clients < 1 || c.Members < 1 || c.Batch < 1:
		return errors.New("clients, members and batch must be at least 1")
	case c.Window < 1 && (c.QoS > 0 || c.Window != Unlimited):
		return fmt.Errorf("a window of %d is invalid at QoS %d: use 1 to 65535, or -1 for no limit at QoS 0", c.Window, c.QoS)
	case c.QoS > 0 && c.Window > 65535:
		return fmt.Errorf("a window of %d is larger than the 65535 packet IDs that MQTT allows", c.Window)
	case c.Count < 0 || c.Duration < 0 || c.Rate < 0:
		return errors.New("count, duration and rate must not be negative")
	case c.hasOfflineSubs() && c.QoS == 0:
		return fmt.Errorf("brokers do not queue QoS 0 messages for offline clients: use --qos 1 or 2 with the %s scenario", c.Scenario)
	case (c.hasOfflineSubs() || c.Scenario == Retained) && c.Count == 0:
		return fmt.Errorf("the %s scenario needs a --count: it has no other way to know when to stop", c.Scenario)
	case c.Scenario == Retained && (c.QoS == 0 || c.Count > maxTopics):
		return fmt.Errorf("the retained scenario needs --qos 1 or 2, to confirm which messages were stored, and a --count of at most %d", maxTopics)
	case c.Scenario == Filters && (c.Count < c.Clients || c.Count > maxTopics):
		return fmt.Errorf("the filters scenario needs a --count of at least one filter for each of the %d clients, and at most %d in total", c.Clients, maxTopics)
	case c.isPaced() && (c.hasOfflineSubs() || slices.Contains([]string{Connects, Idle, Retained, Filters}, c.Scenario)):
		return fmt.Errorf("the %s scenario always runs at full speed: omit --rate", c.Scenario)
	case (c.Topics > 1 || c.Fillers > 0) && c.Scenario != Pairs && c.Scenario != Rate:
		return fmt.Errorf("--topics and --fillers apply only to publisher-subscriber pairs: use --scenario pairs or rate instead of %s", c.Scenario)
	case c.Topics < 0 || c.Topics > maxTopics || c.Fillers < 0:
		return fmt.Errorf("topics and fillers must not be negative, and topics must be at most %d", maxTopics)
	case c.Resume && c.TLS == nil:
		return errors.New("only TLS sessions can be resumed: use --cafile together with --resume")
	case c.HandshakeOnly && (c.TLS == nil || c.Scenario != Connects || c.Persistent):
		return errors.New("--handshake-only requires the connect scenario over TLS without persistent sessions: omit --handshake-only, or add --cafile")
	}
	return nil
}

// shouldExtend reports whether publishers must continue past Duration, because Until is set and still open.
func (c *Config) shouldExtend() bool {
	select {
	case <-c.Until:
		return false
	default:
		return c.Until != nil
	}
}

// isPaced reports whether messages are sent at a fixed rate instead of as fast as possible.
func (c *Config) isPaced() bool { return c.Rate > 0 }

// hasOfflineSubs reports whether the scenario publishes while its subscribers are offline.
func (c *Config) hasOfflineSubs() bool { return c.Scenario == Offline || c.Scenario == Broadcast }
