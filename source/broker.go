package source

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/broker/codec"
	"github.com/mqcluster/mqcluster/broker/peer"
	"github.com/mqcluster/mqcluster/outbound"
)

// Broker tries passwords at another broker. What it accepts stays for good, and a broker without
// authentication accepts everything: so each minute it has to refuse a made-up user first.
func Broker(url string, settings func() (*tls.Config, error)) Check {
	try := Check(func(ctx context.Context, l Login) (auth.Grant, error) {
		return auth.Grant{}, tryAt(ctx, url, settings, l)
	})
	var mu sync.Mutex
	var refused time.Time
	strict := func(ctx context.Context) (err error) {
		mu.Lock()
		defer mu.Unlock()
		if time.Since(refused) > time.Minute {
			if err = try.Probe(ctx); err == nil {
				refused = time.Now()
			}
		}
		return err
	}
	return func(ctx context.Context, l Login) (auth.Grant, error) {
		if err := strict(ctx); err != nil {
			return auth.Grant{}, err
		}
		return try(ctx, l)
	}
}

func tryAt(ctx context.Context, url string, settings func() (*tls.Config, error), l Login) error {
	trust, err := settings()
	if err != nil {
		return err
	}
	conn, err := outbound.DialBroker(ctx, url, trust)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	// Not under the client's own id, whose session there it may want back.
	c := peer.New(conn, codec.Version311)
	_, err = c.Connect(peer.Hello{ClientID: "mqcluster" + rand.Text()[:12], Clean: true, KeepAlive: time.Minute, User: l.User, Password: l.Password})
	if errors.Is(err, peer.Reason(codec.ReasonBadUserNameOrPassword)) || errors.Is(err, peer.Reason(codec.ReasonNotAuthorized)) {
		return ErrDenied
	}
	if err == nil {
		_ = c.Disconnect() // it has answered
	}
	return err
}
