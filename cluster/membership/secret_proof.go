package membership

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"time"

	"golang.org/x/time/rate"

	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/mesh"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/sockets"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// withProof is a request or response with an HMAC that proves that its sender knows the bootstrap secret. The
// proof authenticates the TLS connection, which carries one request, and TLS protects the body.
type withProof[T any] struct {
	Proof []byte `json:"proof"`
	Body  T      `json:"body"`
}

// SecretGate authenticates requests by their proof of the shared bootstrap secret. Any other request costs a
// handshake, one read of the secret's file and an HMAC. It gets no proof, and never reaches the Raft log.
type SecretGate struct {
	cluster *cluster.Cluster
	secret  func() (mtls.Secret, error)
	log     *slog.Logger
	warn    rate.Sometimes
}

// NewSecretGate returns a gate that calls secret for every request, so that a new secret applies at once.
func NewSecretGate(c *cluster.Cluster, secret func() (mtls.Secret, error), log *slog.Logger) *SecretGate {
	return &SecretGate{cluster: c, secret: secret, log: log, warn: rate.Sometimes{Interval: time.Minute}}
}

// ServeWithSecret registers an RPC that requires proof of the bootstrap secret. handle gets the ID of that secret.
func ServeWithSecret[In, Out any](g *SecretGate, path string, handle func(ctx context.Context, secret string, in In) (Out, error)) {
	cluster.ServeOn(g.cluster, mesh.ProtoJoin, path, func(ctx context.Context, in withProof[In]) (out withProof[Out], err error) {
		address, state := mesh.JoinConnFrom(ctx)
		refuse := func(cause error, message string) (withProof[Out], error) {
			g.warn.Do(func() { g.log.Warn("refused a bootstrap request", "address", address, "err", cause) })
			return out, fault.Errorf(fault.Denied, "%s", message)
		}
		secret, err := g.secret()
		if err != nil {
			return refuse(err, "it has no usable bootstrap.secret_file: see its server log")
		}
		binding, err := mtls.ChannelBinding(state)
		if err != nil || !secret.Verify(mtls.RoleClient, binding, in.Proof) {
			return refuse(errWrongSecret, errWrongSecret.Error())
		}
		out.Proof = secret.Proof(mtls.RoleServer, binding)
		out.Body, err = handle(ctx, secret.ID(), in.Body)
		return out, err
	})
}

var errWrongSecret = errors.New("the bootstrap secrets differ, or a proxy terminates TLS between the nodes: give every node the same secret")

// dialTimeout limits the connection and the TLS handshake with a node that may not exist.
const dialTimeout = 5 * time.Second

// DialUnverified opens a TLS connection to a mesh port. It presents no certificate and verifies none.
func DialUnverified(ctx context.Context, address string) (*tls.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	return sockets.DialTLS(ctx, address, mtls.SecretClient(mesh.ProtoJoin))
}

// UnverifiedIdentity returns the node and cluster IDs in the certificate at an address, without verifying it.
func UnverifiedIdentity(ctx context.Context, address string) (node, cluster string, err error) {
	conn, err := DialUnverified(ctx, address)
	if err != nil {
		return "", "", err
	}
	defer conn.Close()
	if node, cluster = mtls.ClaimedNode(conn.ConnectionState()); node == "" {
		return "", "", errors.New("it is not a member of a cluster")
	}
	return node, cluster, nil
}

// CallWithSecret sends one request with a proof of the bootstrap secret over conn, and closes it. It returns
// a response only if the server proves the secret too. Errors are unauthenticated: only display them.
func CallWithSecret[Out, In any](ctx context.Context, conn *tls.Conn, secret mtls.Secret, path string, in In) (out Out, err error) {
	defer conn.Close()
	binding, err := mtls.ChannelBinding(conn.ConnectionState())
	if err != nil {
		return out, err
	}
	client := &http.Client{
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{
			DialContext:       func(context.Context, string, string) (net.Conn, error) { return conn, nil },
			DisableKeepAlives: true, DisableCompression: true,
		},
	}
	resp, err := cluster.Post[withProof[Out]](ctx, client, "http://peer"+path, withProof[In]{secret.Proof(mtls.RoleClient, binding), in})
	if err != nil {
		return out, err
	}
	if !secret.Verify(mtls.RoleServer, binding, resp.Proof) {
		return out, errors.New("it did not prove that it has the bootstrap secret: check the address")
	}
	return resp.Body, nil
}
