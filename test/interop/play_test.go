//go:build linux

package interop

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// answerIn is how long an answer may take that a script waits for. What a broker does by
// its clock (expiry, keep alive) takes mosquitto some seconds.
const answerIn = 15 * time.Second

// play is one run of a script at one broker. Its topics and client ids are its own, so
// that many run at once.
type play struct {
	broker *broker
	slug   string
	open   map[string]*conn
	all    []*conn // in the order in which they were opened
	news   chan struct{}
}

// conn is a connection of a script.
type conn struct {
	*rawmqtt.Client
	name, slug string
	ids        uint16            // how many packet ids were chosen for the script
	aliases    map[uint32]string // the reader's

	mu    sync.Mutex
	got   []string // not yet asked for
	ended bool     // by either side
	heard uint16   // packet id of the last message
}

func newPlay(b *broker, slug string) *play {
	return &play{broker: b, slug: slug, open: map[string]*conn{}, news: make(chan struct{}, 1)}
}

func (p *play) close() {
	for _, c := range p.all {
		c.Close()
	}
}

// run plays the script and returns the first answer that is not as it says.
func (s *script) run(b *broker, slug string) error {
	if s.draft() {
		return s.complete(b, slug)
	}
	p := newPlay(b, slug)
	defer p.close()
	for _, st := range s.of(b) {
		if st.gets {
			if err := p.expect(st); err != nil {
				return err
			}
		} else if err := p.send(st); err != nil {
			return fmt.Errorf("line %d: %w", st.line, err)
		}
	}
	return p.nothingElse()
}

// send sends the packets of a step, all in one write.
func (p *play) send(st step) error {
	words, err := fields(st.text)
	if err != nil {
		return err
	}
	c := p.open[st.who]
	if c == nil || c.over() {
		if c, err = p.dial(st.who, words); err != nil {
			return err
		}
	}
	var out []byte
	for len(words) > 0 {
		end := slices.Index(words, ";")
		if end < 0 {
			end = len(words)
		}
		if words[0] == "BREAK" {
			c.end()
			return c.Close()
		}
		b, err := c.packet(words[:end])
		if err != nil {
			return err
		}
		out = append(out, b...)
		if words[0] == "DISCONNECT" {
			c.end() // the broker may close first
			return errors.Join(c.Send(out), c.Close())
		}
		words = words[min(end+1, len(words)):]
	}
	return c.Send(out)
}

// dial opens a connection to the next node of the broker: who comes back, or takes over,
// is at another one than before.
func (p *play) dial(name string, words []string) (*conn, error) {
	version := byte(4)
	for v, word := range map[byte]string{3: "v3", 5: "v5"} {
		if slices.Contains(words, word) {
			version = v
		}
	}
	at := p.broker.nodes[len(p.all)%len(p.broker.nodes)]
	raw, err := at.dial(version, words)
	if err != nil {
		return nil, err
	}
	raw.AutoAck = !slices.Contains(words, "hold")
	c := &conn{Client: raw, name: name, slug: p.slug, aliases: map[uint32]string{}}
	p.open[name], p.all = c, append(p.all, c)
	go c.read(p.news)
	return c, nil
}

// read notes what comes until the connection ends, however that ends.
func (c *conn) read(news chan<- struct{}) {
	for {
		packet, err := c.Read(time.Hour)
		c.mu.Lock()
		switch {
		case err == nil && (!c.AutoAck || packet.Type != rawmqtt.PUBREL && (packet.Type != rawmqtt.PUBREC || packet.Reason >= 0x80)):
			c.got = append(c.got, c.show(packet))
			if packet.Type == rawmqtt.PUBLISH {
				c.heard = packet.ID
			}
		case errors.Is(err, rawmqtt.ErrMalformed):
			c.got, c.ended = append(c.got, "UNREADABLE: "+err.Error()), true
		case err != nil && !c.ended:
			c.got, c.ended = append(c.got, "CLOSED"), true
		}
		c.mu.Unlock()
		select {
		case news <- struct{}{}:
		default:
		}
		if err != nil {
			return
		}
	}
}

// end says that the script ends the connection.
func (c *conn) end() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ended = true
}

func (c *conn) lastHeard() uint16 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.heard
}

func (c *conn) over() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ended
}

// take returns the first line of a kind, and whether no more will come.
func (c *conn) take(kind string) (line string, found, ended bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	i := slices.IndexFunc(c.got, func(line string) bool { return kindOf(line) == kind })
	if i < 0 {
		return "", false, c.ended
	}
	line = c.got[i]
	c.got = slices.Delete(c.got, i, i+1)
	return line, true, c.ended
}

// rest is what came and nobody asked for.
func (c *conn) rest() (lines []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	lines, c.got = c.got, nil
	return lines
}

// kindOf is what a line has in common with those that it may not overtake: packets of one
// type, and messages of one topic and QoS. The order of others is the broker's own.
func kindOf(line string) string {
	words := strings.Fields(line)
	if words[0] != "PUBLISH" {
		return words[0]
	}
	return words[1] + qosForm.FindString(line)
}

var qosForm = regexp.MustCompile(` qos=.`)

// expect waits for the answer of a step.
func (p *play) expect(st step) error {
	names := strings.Split(st.who, "|")
	limit := time.NewTimer(answerIn)
	defer limit.Stop()
	for late := false; ; {
		over := true
		for _, name := range names {
			c := p.open[name]
			if c == nil {
				return fmt.Errorf("line %d: there is no connection %s", st.line, name)
			}
			line, found, ended := c.take(kindOf(st.text))
			if found && line != st.text {
				return p.wrong(st, line)
			} else if found {
				return nil
			}
			over = over && ended
		}
		if over || late {
			return p.wrong(st, "")
		}
		select {
		case <-p.news:
		case <-limit.C:
			late = true
		}
	}
}

// wrong tells what came in the place of an answer, and what else.
func (p *play) wrong(st step, line string) error {
	var lines []string
	if line != "" {
		lines = append(lines, line)
	}
	for name := range strings.SplitSeq(st.who, "|") {
		lines = append(lines, p.open[name].rest()...)
	}
	return fmt.Errorf("line %d: %s should get\n\t%s\nand gets\n\t%s", st.line, st.who, st.text, strings.Join(lines, "\n\t"))
}

// nothingElse fails if anything came, or is still on its way, that the script does not
// have. Whoever is still connected subscribes to one more topic and gets a message there,
// which comes behind everything that was acknowledged before.
func (p *play) nothingElse() error {
	for _, c := range p.all {
		ask, answer := rawmqtt.SubscribePacket(c.Version, ownIDs, nil, rawmqtt.Sub(p.slug+"/last", 1)), fmt.Sprintf("SUBACK id=%d 01", ownIDs)
		if !c.AutoAck {
			ask, answer = []byte{rawmqtt.PINGREQ << 4, 0}, "PINGRESP"
		}
		if c.over() {
			continue
		}
		if err := c.Send(ask); err != nil {
			return err
		}
		if err := p.expect(step{who: c.name, text: answer}); err != nil {
			return err
		}
	}
	if err := p.publishLast(); err != nil {
		return err
	}
	for _, c := range p.all {
		if c.AutoAck && !c.over() {
			if err := p.expect(step{who: c.name, text: `PUBLISH last "" qos=1`}); err != nil {
				return err
			}
		}
		if more := c.rest(); len(more) > 0 {
			return fmt.Errorf("%s should get nothing more and gets\n\t%s", c.name, strings.Join(more, "\n\t"))
		}
	}
	return nil
}

func (p *play) publishLast() error {
	c, err := rawmqtt.Dial(context.Background(), p.broker.nodes[0].tcp, nil, 4)
	if err != nil {
		return err
	}
	defer c.Close()
	if _, err := c.Connect(rawmqtt.Connect{ClientID: p.slug + "-last", CleanStart: true}); err != nil {
		return err
	}
	_, err = c.PublishAcked(rawmqtt.Publish{Topic: p.slug + "/last", QoS: 1, ID: 1})
	return err
}
