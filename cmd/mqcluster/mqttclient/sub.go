package mqttclient

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/eclipse/paho.golang/paho"
	"github.com/eclipse/paho.golang/paho/session/state"
	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/backoff"
)

const (
	minReconnectDelay = 100 * time.Millisecond
	maxReconnectDelay = 2 * time.Second
	ackTimeout        = time.Second
)

// subscriber holds the flags and state of one run of mqcluster sub.
type subscriber struct {
	app        *cli.Console
	out        cli.Output
	connect    Flags
	topics     []string
	qos        int
	count      int
	wait       time.Duration
	clean      bool
	persist    bool // -c
	expiry     time.Duration
	verbose    bool
	payloadOut io.Writer
	subscribed bool // the broker has acknowledged the subscription in the current session

	mu       sync.Mutex
	printed  int
	acksDue  int64 // QoS 1 and 2 messages printed on this connection
	failed   error
	complete chan struct{} // closed when count messages are printed
	release  chan struct{} // closed when the connection is gone
}

// SubCommand returns the sub command.
func SubCommand(a *cli.Console) *cobra.Command {
	s := &subscriber{app: a}
	cmd := &cobra.Command{
		Use:   "sub -t FILTER",
		Short: "Subscribe and print messages",
		Long: `Subscribes to topics on any MQTT 5 broker, over TLS by default, and prints the
payloads. Reconnects automatically if the connection is lost. With -i and -c, the
session persists after sub exits, for the time given by -x, and messages queued in the
meantime are delivered the next time it starts.`,
		Example: `  mqcluster sub -h mqtt.example.org --cafile ca.pem -u dev1 -t 'sensors/#' -v
  mqcluster sub --cafile ca.pem -u dev1 --password-file secret -t n -q 1 -i reader -c -C 100
  mqcluster sub --cafile ca.pem --cert dev1.pem --key dev1.key -t '$share/g/jobs' -q 1 -o json`,
		RunE: func(cmd *cobra.Command, _ []string) error { return s.run(cmd.Context()) },
	}
	s.connect.addFlags(cmd)
	s.out.AddFlag(a, cmd)
	cmd.PersistentFlags().Lookup("output").Usage = "output format: table prints payloads, json prints one object per line"
	f := cmd.Flags()
	f.StringArrayVarP(&s.topics, "topic", "t", nil, "topic filter (repeatable)")
	f.IntVarP(&s.qos, "qos", "q", 0, "maximum quality of service: 0, 1 or 2")
	f.IntVarP(&s.count, "count", "C", 0, "exit after this many messages")
	f.VarP(cli.SecondsFlag(&s.wait, false), "wait", "W", "exit after this duration; a plain number means seconds")
	f.BoolVar(&s.clean, "clean", true, "start a new session")
	f.BoolVarP(&s.persist, "disable-clean-session", "c", false, "resume and keep the persistent session of the client ID given by -i (same as --clean=false)")
	s.expiry = 24 * time.Hour
	f.VarP(cli.SecondsFlag(&s.expiry, true), "session-expiry", "x", "session expiry with -c; a plain number means seconds, and -1 means never")
	f.BoolVarP(&s.verbose, "verbose", "v", false, "print the topic before the payload")
	return cmd
}

func (s *subscriber) run(ctx context.Context) error {
	if len(s.topics) == 0 {
		return cli.Usagef("a topic filter is required: specify one with -t")
	}
	if s.qos < 0 || s.qos > 2 {
		return cli.Usagef("invalid QoS %d: must be 0, 1 or 2", s.qos)
	}
	keep := s.persist || !s.clean
	if keep && s.connect.ID == "" {
		return cli.Usagef("a persistent session requires a client ID: add -i NAME")
	}
	dialer, err := s.connect.newDialer(s.app)
	if err != nil {
		return err
	}
	defer clear(dialer.password)
	if s.wait > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, s.wait, errWaitExpired)
		defer cancel()
	}
	options := sessionOptions{clean: !keep, state: state.NewInMemory(), receive: s.receive}
	if keep {
		options.expiry = s.expiry
	}
	s.complete, s.payloadOut = make(chan struct{}), s.app.PayloadOut()
	err = s.reconnectLoop(ctx, dialer, options)
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.failed != nil:
		return s.failed
	case !errors.Is(err, errWaitExpired):
		return err
	case s.printed < s.count:
		return fmt.Errorf("received only %d of %d messages within %s", s.printed, s.count, s.wait)
	}
	return nil
}

var errWaitExpired = errors.New("the -W timeout expired")

// reconnectLoop connects, and reconnects after a lost connection. It returns nil once --count is reached or
// ctx is cancelled, and errWaitExpired when --wait expires.
func (s *subscriber) reconnectLoop(ctx context.Context, d *Dialer, options sessionOptions) error {
	retry, failures := backoff.Policy{First: minReconnectDelay, Max: maxReconnectDelay}, 0
	for first := true; ; first = false {
		err := s.runConnection(ctx, d, options)
		switch lost := errors.As(err, new(connLostError)); {
		case errors.Is(context.Cause(ctx), errWaitExpired):
			return errWaitExpired
		case ctx.Err() != nil, err == nil:
			return nil
		case first && !lost, isPermanent(err):
			return err // Trying again would not help.
		case lost:
			failures = 0
		}
		fmt.Fprintf(s.app.Err, "mqcluster: %v; reconnecting\n", err)
		retry.Wait(ctx, failures)
		failures++
	}
}

// connLostError reports the loss of a connection that had been established.
type connLostError struct{ error }

func (e connLostError) Unwrap() error { return e.error }

// runConnection connects, subscribes if needed, and blocks until the connection ends. It returns nil once
// sub has finished printing.
func (s *subscriber) runConnection(ctx context.Context, d *Dialer, options sessionOptions) error {
	s.mu.Lock()
	s.release = make(chan struct{})
	s.acksDue = 0
	release := s.release
	s.mu.Unlock()
	// The handler of a message beyond --count blocks until release is closed, and paho waits for its handlers.
	free := sync.OnceFunc(func() { close(release) })
	defer free()
	c, err := d.connect(ctx, options)
	if err != nil {
		return err
	}
	end := func() {
		s.awaitAcks(c)
		c.disconnect(free)
	}
	if !s.subscribed || !c.sessionPresent {
		err := s.subscribe(ctx, c)
		if s.subscribed = err == nil; err != nil {
			end()
			return err
		}
	}
	select {
	case <-s.complete:
		end()
		return nil
	case <-ctx.Done():
		end()
		return ctx.Err()
	case <-c.Done():
		return connLostError{c.closeCause()}
	}
}

func (s *subscriber) subscribe(ctx context.Context, c *connection) error {
	request := &paho.Subscribe{}
	for _, topic := range s.topics {
		request.Subscriptions = append(request.Subscriptions, paho.SubscribeOptions{Topic: topic, QoS: byte(s.qos)})
	}
	ctx, cancel := context.WithTimeout(ctx, s.connect.Timeout)
	defer cancel()
	response, err := c.Subscribe(ctx, request)
	if response != nil {
		for i, code := range response.Reasons {
			if code >= 0x80 && i < len(s.topics) {
				return ReasonError("the broker refused the subscription to "+cli.Printable(s.topics[i]), code, "")
			}
		}
	}
	if err != nil {
		// paho reports the cause only after it has failed the request.
		if c.cause.Load() != nil || errors.Is(err, paho.ErrConnectionLost) || errors.As(err, new(*net.OpError)) {
			return connLostError{c.closeCause()}
		}
		return fmt.Errorf("the broker did not acknowledge the subscription: %w", err)
	}
	return nil
}

// awaitAcks waits up to ackTimeout for the printed messages to be acknowledged, so that none is redelivered.
func (s *subscriber) awaitAcks(c *connection) {
	s.mu.Lock()
	owed := s.acksDue
	s.mu.Unlock()
	deadline := time.Now().Add(ackTimeout)
	for c.conn.acked.Load() < owed && time.Now().Before(deadline) {
		time.Sleep(time.Millisecond)
	}
}

// receive prints a message, which paho acknowledges on return. For a message beyond --count, it blocks until
// the connection is closed, so that the message stays in the session.
func (s *subscriber) receive(p *paho.Publish) {
	s.mu.Lock()
	if s.count > 0 && s.printed >= s.count || s.failed != nil {
		release := s.release
		s.mu.Unlock()
		<-release
		return
	}
	defer s.mu.Unlock()
	if err := s.print(p); err != nil {
		s.failed = fmt.Errorf("cannot print the message: %w", err)
		close(s.complete)
		return
	}
	s.printed++
	if p.QoS > 0 {
		s.acksDue++
	}
	if s.printed == s.count {
		close(s.complete)
	}
}

func (s *subscriber) print(p *paho.Publish) error {
	if !s.out.JSON() {
		line := make([]byte, 0, len(p.Topic)+len(p.Payload)+2)
		if s.verbose {
			line = append(append(line, cli.Printable(p.Topic)...), ' ')
		}
		_, err := s.payloadOut.Write(append(append(line, p.Payload...), '\n'))
		return err
	}
	message := struct {
		Topic   string `json:"topic"`
		QoS     byte   `json:"qos"`
		Retain  bool   `json:"retain"`
		Dup     bool   `json:"dup"`
		Payload string `json:"payload"`
		// Base64 is set if the payload is not valid UTF-8 and was encoded.
		Base64 bool `json:"base64,omitempty"`
	}{p.Topic, p.QoS, p.Retain, p.Duplicate(), string(p.Payload), false}
	if !utf8.Valid(p.Payload) {
		message.Payload, message.Base64 = base64.StdEncoding.EncodeToString(p.Payload), true
	}
	return json.NewEncoder(s.app.Out).Encode(message)
}
