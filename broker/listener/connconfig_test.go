package listener

import (
	"crypto/tls"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/test/support/require"
)

// Whoever is connected does not notice that the listener has another configuration, not
// even when it speaks TLS now.
func TestConfigure(t *testing.T) {
	server, client := settings(t)
	h := open(t, Config{Kind: KindTCP}, nil)
	old := h.dial(t)
	echo(t, old, "before")
	first := h.info(t)
	cfg := Config{Name: "renamed", Address: h.Addr().String(), Kind: KindTLS, HandshakeTimeout: time.Minute, MaxConnections: 2}
	if err := h.Configure(cfg, Service{Serve: h.deps.Serve}); err == nil {
		t.Error("a listener with TLS has no settings for it")
	}
	require.NoError(t, h.Configure(cfg, Service{Serve: h.deps.Serve, TLS: func() *tls.Config { return server }}))
	echo(t, old, "after")
	echo(t, tls.Client(h.dial(t), client), "encrypted")
	if i := h.info(t); i.Listener != "renamed" || i.Addr != first.Addr || first.Listener != "test" {
		t.Errorf("the first came by %s at %s, the second by %s at %s", first.Listener, first.Addr, i.Listener, i.Addr)
	}
	h.dialRefused(t) // the first one counts, too
}

func TestLimitsChange(t *testing.T) {
	a := NewAdmission(AdmissionConfig{MaxConnections: 1})
	h := open(t, Config{Kind: KindTCP}, func(_ *harness, d *Deps) { d.Admission = a })
	echo(t, h.dial(t), "one")
	h.dialRefused(t)
	a.SetMaxConnections(2)
	echo(t, h.dial(t), "two")
	synctest.Test(t, func(t *testing.T) {
		b := NewBudget(1, 1<<20)
		_, first := take(t, b)
		b.Resize(2, 1<<20)
		start := time.Now()
		take(t, b)
		if time.Since(start) > 0 || first.why != nil {
			t.Errorf("the second waited for %v, and the first was told %v", time.Since(start), first.why)
		}
	})
}
