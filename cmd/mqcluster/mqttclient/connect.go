// Package mqttclient implements mqcluster pub and sub, which work with any MQTT 5 broker.
package mqttclient

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"net"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/eclipse/paho.golang/paho"
	"github.com/eclipse/paho.golang/paho/session"
	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/sockets"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// Flags are the connection options of pub, sub and doctor. The short flags match Mosquitto's clients.
type Flags struct {
	Host, ID, User     string
	PasswordFile       string
	authMethod         string
	CAFile, Cert, Key  string
	ServerName         string
	Port               int
	Plaintext          bool
	Timeout, KeepAlive time.Duration
}

// AddLoginFlags adds the flags for the client ID, credentials and TLS to cmd.
func (m *Flags) AddLoginFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVarP(&m.ID, "id", "i", "", "client ID (default: random)")
	f.StringVarP(&m.User, "username", "u", "", "user name; prompts for the password unless --password-file or --cert is given")
	f.StringVar(&m.PasswordFile, "password-file", "", "file whose first line is the password, or - for standard input")
	cli.RefusePassword(f, "pw", "P")
	f.StringVar(&m.CAFile, "cafile", "", "PEM file of CA certificates to trust (default: system CAs)")
	f.StringVar(&m.Cert, "cert", "", "PEM file of the client certificate")
	f.StringVar(&m.Key, "key", "", "PEM file of the client certificate's private key")
	f.StringVar(&m.ServerName, "servername", "", "name to expect in the certificate (default: the host)")
	f.BoolVar(&m.Plaintext, "plaintext", false, "connect without TLS (traffic is not encrypted)")
}

func (m *Flags) addFlags(cmd *cobra.Command) {
	m.AddLoginFlags(cmd)
	f := cmd.Flags()
	f.Lookup("servername").Usage = "name to expect in the broker's certificate (default: the host)"
	// -h is the host, as in Mosquitto's tools, so --help has no short form.
	f.Bool("help", false, "help for "+cmd.Name())
	f.StringVarP(&m.Host, "host", "h", "localhost", "host of the broker")
	f.IntVarP(&m.Port, "port", "p", 0, "port of the broker (default 8883, with --plaintext 1883)")
	f.StringVar(&m.authMethod, "auth-method", "", "authenticate with "+methodScram+" instead of sending the password (requires the setting auth.scram)")
	cli.DurationVar(f, &m.Timeout, "timeout", 10*time.Second, "how long to wait for the broker")
	m.KeepAlive = time.Minute
	f.VarP(cli.SecondsFlag(&m.KeepAlive, false), "keepalive", "k", "keep-alive interval; a plain number means seconds")
	for _, name := range []string{"cafile", "cert", "key"} {
		_ = cmd.MarkFlagFilename(name, "pem", "crt", "key")
	}
}

// Address returns the broker's host:port. The port defaults to 8883, or 1883 without TLS.
func (m *Flags) Address() string {
	port := m.Port
	if port == 0 {
		port = 8883
		if m.Plaintext {
			port = 1883
		}
	}
	return net.JoinHostPort(m.Host, strconv.Itoa(port))
}

// Password reads the password from --password-file or prompts for it. It returns nil if none is needed.
func (m *Flags) Password(a *cli.Console) ([]byte, error) {
	given := cli.PasswordFlags{File: m.PasswordFile}
	switch {
	case m.authMethod != "" && m.authMethod != methodScram:
		return nil, cli.Usagef("unknown authentication method %q: use %s", m.authMethod, methodScram)
	case m.authMethod != "" && m.User == "":
		return nil, cli.Usagef("%s requires a user name: add -u NAME", methodScram)
	case m.PasswordFile != "" && m.User == "":
		return nil, cli.Usagef("a password requires a user name: add -u NAME")
	case m.PasswordFile != "":
		return given.Read(a)
	case m.User == "" || m.Cert != "" && m.authMethod == "":
		return nil, nil
	}
	return a.Prompt("Password for " + m.User + ": ")
}

// TLSConfig loads the CA, certificate and key files. It returns nil with --plaintext.
func (m *Flags) TLSConfig() (*tls.Config, error) {
	if m.Plaintext {
		if m.Cert != "" || m.CAFile != "" {
			return nil, cli.Usagef("--plaintext cannot be combined with --cafile or --cert")
		}
		return nil, nil
	}
	if (m.Cert == "") != (m.Key == "") {
		return nil, cli.Usagef("--cert and --key must be specified together")
	}
	config := &tls.Config{ServerName: cmp.Or(m.ServerName, m.Host), MinVersion: tls.VersionTLS12}
	if m.CAFile != "" {
		var err error
		if config.RootCAs, err = mtls.ReadPool(m.CAFile); err != nil {
			return nil, fmt.Errorf("--cafile: %w", err)
		}
	}
	if m.Cert != "" {
		if info, err := os.Stat(m.Key); err == nil {
			if err := mtls.CheckKeyMode(m.Key, info); err != nil {
				return nil, err
			}
		}
		pair, err := mtls.ReadPair(m.Cert, m.Key)
		if err != nil {
			return nil, fmt.Errorf("cannot load the client certificate: %w", err)
		}
		if time.Now().After(pair.Leaf.NotAfter) {
			return nil, fmt.Errorf("certificate %s expired on %s: issue a new one with mqcluster cert issue", m.Cert, cli.UTCText(pair.Leaf.NotAfter))
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}

// Dialer opens MQTT connections to one broker, all with the same client ID and credentials.
type Dialer struct {
	Flags    *Flags
	tls      *tls.Config
	password []byte
	id       string
}

func (m *Flags) newDialer(a *cli.Console) (*Dialer, error) {
	if m.KeepAlive > math.MaxUint16*time.Second || m.KeepAlive%time.Second != 0 {
		return nil, cli.Usagef("invalid --keepalive %s: must be a whole number of seconds from 0s to %ds", m.KeepAlive, math.MaxUint16)
	}
	config, err := m.TLSConfig()
	if err != nil {
		return nil, err
	}
	password, err := m.Password(a)
	if err != nil {
		return nil, err
	}
	return &Dialer{Flags: m, tls: config, password: password, id: cmp.Or(m.ID, "mqcluster-"+rand.Text()[:12])}, nil
}

// connection is an MQTT connection, with the reason why it ended.
type connection struct {
	*paho.Client
	sessionPresent bool
	conn           *ackCountingConn
	cause          atomic.Pointer[error]
}

// sessionOptions configure a connection's MQTT session and its message handler.
type sessionOptions struct {
	clean   bool
	expiry  time.Duration
	state   session.SessionManager // keeps packet IDs across reconnects
	receive func(*paho.Publish)
}

func (d *Dialer) connect(ctx context.Context, options sessionOptions) (*connection, error) {
	ctx, cancel := context.WithTimeout(ctx, d.Flags.Timeout)
	defer cancel()
	raw, err := sockets.Dial(ctx, "tcp", d.Flags.Address())
	if err != nil {
		return nil, d.Explain(err)
	}
	if d.tls != nil {
		secured := tls.Client(raw, d.tls)
		if err := secured.HandshakeContext(ctx); err != nil {
			_ = raw.Close()
			return nil, d.Explain(err)
		}
		raw = secured
	}
	c := &connection{conn: &ackCountingConn{Conn: raw, readFailed: make(chan struct{})}}
	config := paho.ClientConfig{
		ClientID: d.id, Conn: c.conn, Session: options.state, PacketTimeout: d.Flags.Timeout,
		OnClientError: func(err error) { c.setCause(d.Explain(err)) },
		OnServerDisconnect: func(p *paho.Disconnect) {
			reason := ""
			if p.Properties != nil {
				reason = p.Properties.ReasonString
			}
			c.setCause(ReasonError("the broker closed the connection", p.ReasonCode, reason))
		},
	}
	if options.receive != nil {
		config.OnPublishReceived = []func(paho.PublishReceived) (bool, error){func(p paho.PublishReceived) (bool, error) {
			options.receive(p.Packet)
			return true, nil
		}}
	}
	packet := d.connectPacket(options)
	var login *scramLogin
	if d.Flags.authMethod != "" {
		if login, err = d.startScram(packet); err != nil {
			_ = raw.Close()
			return nil, err
		}
		config.AuthHandler = login
	}
	c.Client = paho.NewClient(config)
	ack, err := c.Connect(ctx, packet)
	if err == nil && login != nil {
		err = login.verifyServer(ack)
	}
	if err != nil {
		_ = raw.Close()
		if ack != nil && ack.ReasonCode >= 0x80 {
			reason := ""
			if ack.Properties != nil {
				reason = ack.Properties.ReasonString
			}
			return nil, ReasonError("the broker refused the connection", ack.ReasonCode, reason)
		}
		if errors.Is(err, errImpostor) {
			return nil, err
		}
		return nil, d.Explain(err)
	}
	c.sessionPresent = ack.SessionPresent
	return c, nil
}

func (d *Dialer) startScram(packet *paho.Connect) (*scramLogin, error) {
	login, err := newScramLogin(d.Flags.User, d.password)
	if err != nil {
		return nil, err
	}
	packet.Password, packet.PasswordFlag = nil, false
	packet.Properties.AuthMethod = methodScram
	packet.Properties.AuthData, err = login.clientFirstMessage()
	return login, err
}

func (d *Dialer) connectPacket(options sessionOptions) *paho.Connect {
	expiry := uint32(min(options.expiry/time.Second, 1<<32-1))
	return &paho.Connect{
		ClientID: d.id, CleanStart: options.clean, KeepAlive: uint16(d.Flags.KeepAlive / time.Second),
		Username: d.Flags.User, UsernameFlag: d.Flags.User != "", Password: d.password, PasswordFlag: d.password != nil,
		Properties: &paho.ConnectProperties{SessionExpiryInterval: &expiry},
	}
}

// setCause records why the connection ended. Only the first call has an effect.
func (c *connection) setCause(err error) { c.cause.CompareAndSwap(nil, &err) }

func (c *connection) closeCause() error {
	if err := c.cause.Load(); err != nil {
		return *err
	}
	return errors.New("the connection was lost: the broker or the network went down")
}
