package guard_test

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
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/tests/support/bubble"
	"github.com/hawser-kv/hawser/tests/support/fakeauth"
)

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
		g := fakeauth.NewGuard(&fakeauth.States{Current: fakeauth.On{Rev: 7}}, fakeauth.Names{}, c.names)
		got := ""
		if id, err := g.Who(c.ctx); err != nil {
			got = err.Error()
		} else {
			got = fmt.Sprintf("%s@%d", id.User, id.Revision)
		}
		if got != c.want {
			t.Errorf("%s: %s, want %s", c.what, got, c.want)
		}
	}
	// While it is off nobody is asked for anything, whatever he has.
	g := fakeauth.NewGuard(fakeauth.Off{}, fakeauth.Names{}, true)
	if id, err := g.Who(withMetadata(bare, "token", "much too long")); err != nil || id.User != "" {
		t.Errorf("off: %v, %v", id, err)
	}
}

// An operation that is none that is known is not allowed, whoever asks.
func TestAnUnknownOperationIsNotAllowed(t *testing.T) {
	g := fakeauth.NewGuard(&fakeauth.States{Current: fakeauth.On{Rev: 5}}, fakeauth.Names{}, false)
	c, err := g.Who(withMetadata(t.Context(), "token", "u"))
	if err != nil {
		t.Fatal(err)
	}
	txn := func(ops ...*pb.RequestOp) error {
		return g.Allow(&c, &mvcc.Request{Txn: &pb.TxnRequest{Failure: ops}}, false)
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
	g := fakeauth.NewGuard(&fakeauth.States{Current: fakeauth.On{Rev: 4}}, fakeauth.Names{}, false)
	c, err := g.Who(withMetadata(t.Context(), "token", "u"))
	if err != nil {
		t.Fatal(err)
	}
	read := &mvcc.Request{Range: &pb.RangeRequest{Key: []byte("u")}}
	if err := g.Allow(&c, read, true); !errors.Is(err, guard.Refusal(placementpb.AuthRefusal_AUTH_REFUSAL_OLD_REVISION)) {
		t.Errorf("read: %v", err)
	}
	if err := g.Allow(&c, &mvcc.Request{Put: &pb.PutRequest{Key: []byte("u")}}, false); err != nil {
		t.Errorf("put: %v", err)
	}
}

// A request that S refuses for a newer state is checked again when the node has it, or
// after a while; never for another error, nor when the client has left.
func TestStaleRequestsAreCheckedAgain(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := &fakeauth.States{Current: fakeauth.On{Rev: 5}, Change: make(chan struct{})}
		g := fakeauth.NewGuard(s, fakeauth.Names{}, false)
		c, err := g.Who(withMetadata(t.Context(), "token", "u"))
		if err != nil {
			t.Fatal(err)
		}
		if g.Again(t.Context(), &c, nil) || g.Again(t.Context(), &c, router.ErrTimeout) {
			t.Error("again without a reason")
		}
		began := time.Now()
		if !g.Again(t.Context(), &c, router.ErrStalePermit) || time.Since(began) != guard.StaleRetry {
			t.Errorf("again after %v", time.Since(began))
		}
		time.AfterFunc(guard.StaleRetry/4, func() { close(s.Change) })
		began = time.Now()
		if !g.Again(t.Context(), &c, router.ErrStalePermit) || time.Since(began) != guard.StaleRetry/4 {
			t.Errorf("again after %v", time.Since(began))
		}
		s.Change = nil
		ctx, leave := context.WithCancel(t.Context())
		leave()
		if g.Again(ctx, &c, router.ErrStalePermit) {
			t.Error("again, for a client that has left")
		}
		if g.Outdated(&c) {
			t.Error("outdated")
		}
		s.Current = fakeauth.Off{} // it was turned off, and may have been on when it was read
		if !g.Outdated(&c) || !g.Again(t.Context(), &c, router.ErrStalePermit) {
			t.Error("not outdated")
		}
		c.View = fakeauth.Off{}
		if g.Outdated(&c) {
			t.Error("outdated, though it is and was off")
		}
	})
}
