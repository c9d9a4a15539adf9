package proxy

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/auth"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// onView is a state in which authentication is on and a user may do what is his: keys
// that begin with his name.
type onView struct {
	off
	revision uint64
}

func (onView) Enabled() bool      { return true }
func (v onView) Revision() uint64 { return v.revision }
func (v onView) Permit() uint64   { return v.revision }

func (v onView) Allows(user string, revision uint64, key, _ []byte, _ bool) error {
	switch {
	case revision == 0:
		return errUserEmpty
	case revision < v.revision:
		return errOldRevision
	case len(key) == 0 || user != string(key[:1]):
		return authRefusal(placementpb.AuthRefusal_AUTH_REFUSAL_PERMISSION_DENIED)
	}
	return nil
}

func (onView) Admin(user string) error {
	if user != "root" {
		return authRefusal(placementpb.AuthRefusal_AUTH_REFUSAL_PERMISSION_DENIED)
	}
	return nil
}

// states are a node's state that a test changes.
type states struct {
	off
	view    AuthView
	changed chan struct{}
}

func (s *states) View() AuthView                     { return s.view }
func (s *states) Changed(v AuthView) <-chan struct{} { return s.changed }

// names are tokens that are the name of their user, at revision 5.
type names struct{ auth.Tokens }

func (names) Len() int { return 0 }

func (names) Identify(token string, _ uint64, _ bool) (auth.Identity, bool) {
	return auth.Identity{User: token, Revision: 5}, len(token) < 5
}

func withCertificate(ctx context.Context, commonName string) context.Context {
	info := credentials.TLSInfo{State: tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{{Subject: pkix.Name{CommonName: commonName}}}}}}
	return peer.NewContext(ctx, &peer.Peer{AuthInfo: info})
}

func withMetadata(ctx context.Context, kv ...string) context.Context {
	return metadata.NewIncomingContext(ctx, metadata.Pairs(kv...))
}

func TestWhoAsks(t *testing.T) {
	bare := t.Context()
	for _, c := range []struct {
		what  string
		ctx   context.Context
		names bool
		want  string
	}{
		{"nothing", bare, true, "@0"},
		{"a token", withMetadata(bare, "token", "u"), true, "u@5"},
		{"a token for HTTP", withMetadata(bare, "authorization", "u"), true, "u@5"},
		{"a bearer", withMetadata(bare, "authorization", "Bearer u"), true, "u@5"},
		{"both", withMetadata(bare, "authorization", "v", "token", "u"), true, "u@5"},
		{"a bad token", withMetadata(bare, "token", "much too long"), true, "auth: invalid token"},
		{"no token where one is", withMetadata(bare, "token", ""), false, "@5"},
		{"a certificate", withCertificate(bare, "u"), true, "u@7"},
		{"a certificate, which counts for nothing", withCertificate(bare, "u"), false, "@0"},
		{"a certificate without a name", withCertificate(bare, ""), true, "@7"},
		{"a token and a certificate", withCertificate(withMetadata(bare, "token", "u"), "v"), true, "u@5"},
		{"a bad token and a certificate", withCertificate(withMetadata(bare, "token", "much too long"), "v"), true, "auth: invalid token"},
		// CVE-2018-16886: a gateway's certificate is not that of who asks it.
		{"a gateway's certificate", withCertificate(withMetadata(bare, "grpcgateway-accept", "*/*"), "root"), true, "@0"},
		{"a gateway with a token", withCertificate(withMetadata(bare, "grpcgateway-accept", "*/*", "authorization", "u"), "root"), true, "u@5"},
		{"a connection without TLS", peer.NewContext(bare, &peer.Peer{}), true, "@0"},
	} {
		g := NewGuard(&states{view: onView{revision: 7}}, names{}, c.names)
		got := ""
		if id, err := g.who(c.ctx); err != nil {
			got = err.Error()
		} else {
			got = fmt.Sprintf("%s@%d", id.User, id.Revision)
		}
		if got != c.want {
			t.Errorf("%s: %s, want %s", c.what, got, c.want)
		}
	}
	// While it is off nobody is asked for anything, whatever he has.
	g := NewGuard(off{}, names{}, true)
	if id, err := g.who(withMetadata(bare, "token", "much too long")); err != nil || id.User != "" {
		t.Errorf("off: %v, %v", id, err)
	}
}

// An operation that is none that is known is not allowed, whoever asks.
func TestAnUnknownOperationIsNotAllowed(t *testing.T) {
	g := NewGuard(&states{view: onView{revision: 5}}, names{}, false)
	c, err := g.who(withMetadata(t.Context(), "token", "u"))
	if err != nil {
		t.Fatal(err)
	}
	txn := func(ops ...*pb.RequestOp) error {
		return g.allow(&c, &mvcc.Request{Txn: &pb.TxnRequest{Failure: ops}}, false)
	}
	put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("u")}}}
	if err := txn(put); err != nil {
		t.Error(err)
	}
	if err := txn(put, &pb.RequestOp{}); err == nil {
		t.Error("allowed")
	}
}

// A token of the future is not good for reads: in etcd neither.
func TestTokenOfTheFutureDoesNotRead(t *testing.T) {
	g := NewGuard(&states{view: onView{revision: 4}}, names{}, false)
	c, err := g.who(withMetadata(t.Context(), "token", "u"))
	if err != nil {
		t.Fatal(err)
	}
	read := &mvcc.Request{Range: &pb.RangeRequest{Key: []byte("u")}}
	if err := g.allow(&c, read, true); !errors.Is(err, errOldRevision) {
		t.Errorf("read: %v", err)
	}
	if err := g.allow(&c, &mvcc.Request{Put: &pb.PutRequest{Key: []byte("u")}}, false); err != nil {
		t.Errorf("put: %v", err)
	}
}

// A request that S refuses for a newer state is checked again when the node has it, or
// after a while; never for another error, nor when the client has left.
func TestStaleRequestsAreCheckedAgain(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := &states{view: onView{revision: 5}, changed: make(chan struct{})}
		g := NewGuard(s, names{}, false)
		c, err := g.who(withMetadata(t.Context(), "token", "u"))
		if err != nil {
			t.Fatal(err)
		}
		if g.again(t.Context(), &c, nil) || g.again(t.Context(), &c, router.ErrTimeout) {
			t.Error("again without a reason")
		}
		began := time.Now()
		if !g.again(t.Context(), &c, router.ErrStalePermit) || time.Since(began) != staleRetry {
			t.Errorf("again after %v", time.Since(began))
		}
		time.AfterFunc(staleRetry/4, func() { close(s.changed) })
		began = time.Now()
		if !g.again(t.Context(), &c, router.ErrStalePermit) || time.Since(began) != staleRetry/4 {
			t.Errorf("again after %v", time.Since(began))
		}
		s.changed = nil
		ctx, leave := context.WithCancel(t.Context())
		leave()
		if g.again(ctx, &c, router.ErrStalePermit) {
			t.Error("again, for a client that has left")
		}
		if g.outdated(&c) {
			t.Error("outdated")
		}
		s.view = off{} // it was turned off, and may have been on when it was read
		if !g.outdated(&c) || !g.again(t.Context(), &c, router.ErrStalePermit) {
			t.Error("not outdated")
		}
		c.view = off{}
		if g.outdated(&c) {
			t.Error("outdated, though it is and was off")
		}
	})
}

// nobodyMay is a state in which nobody may do anything.
type nobodyMay struct{ onView }

func (nobodyMay) Allows(string, uint64, []byte, []byte, bool) error {
	return authRefusal(placementpb.AuthRefusal_AUTH_REFUSAL_PERMISSION_DENIED)
}

// What was granted, and acknowledged, holds on every node: one that has not heard of it
// asks S before it refuses. A serializable read is what the node knows.
func TestARefusalRestsOnTheNewestState(t *testing.T) {
	b := newBackend(t, router.Config{})
	s := &states{}
	b.stale = func(permit uint64) bool {
		s.view = onView{revision: 5} // the cut comes while S is asked
		return permit < 5
	}
	kv := &kvServer{service: service{Config: b.config(func(c *Config) { c.Guard = NewGuard(s, names{}, false) })}}
	ctx := withMetadata(t.Context(), "token", "u")
	do := func(req *mvcc.Request) error {
		s.view = nobodyMay{onView{revision: 4}}
		c, err := kv.Guard.who(ctx)
		if err != nil {
			t.Fatal(err)
		}
		_, share, err := kv.run(ctx, c, c.space, req, nil)
		if share != nil {
			share.Release()
		}
		return err
	}
	if err := do(&mvcc.Request{Put: &pb.PutRequest{Key: []byte("u1")}}); err != nil {
		t.Errorf("put: %v", err)
	}
	if err := do(&mvcc.Request{Range: &pb.RangeRequest{Key: []byte("u1")}}); err != nil {
		t.Errorf("read: %v", err)
	}
	if err := do(&mvcc.Request{Put: &pb.PutRequest{Key: []byte("v1")}}); err == nil {
		t.Error("a put that no state allows")
	}
	if err := do(&mvcc.Request{Range: &pb.RangeRequest{Key: []byte("u1"), Serializable: true}}); err == nil {
		t.Error("a serializable read asked S")
	}
}
