package source

import (
	"context"
	"crypto/tls"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/auth"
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
