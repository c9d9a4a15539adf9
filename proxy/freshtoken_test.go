package proxy

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.uber.org/zap"
	"golang.org/x/crypto/bcrypt"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/proxy/auth"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/tests/support/fakeauth"
)

// lateAuth is a node's auth state that catches up only when the sequencer is asked.
type lateAuth struct {
	fakeauth.Off
	before, after guard.AuthView
	queries       atomic.Int64
}

func (l *lateAuth) View() guard.AuthView {
	if l.queries.Load() == 0 {
		return l.before
	}
	return l.after
}

func (l *lateAuth) Changed(guard.AuthView) <-chan struct{} { return nil }

func (l *lateAuth) stale(permit uint64) bool {
	l.queries.Add(1)
	return permit != l.after.Permit()
}

func TestATokenOfANewUserWorksOnANodeThatLags(t *testing.T) {
	const added = 5
	password, err := bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	tokensOf := func(state guard.Auth) auth.Tokens {
		tokens, err := auth.NewTokens("simple", time.Hour, zap.NewNop())
		if err != nil {
			t.Fatal(err)
		}
		tokens.Share(func(string) (hash []byte, revision uint64) {
			if revision = state.View().Revision(); revision >= added {
				hash = password
			}
			return hash, revision
		}, auth.Clocks{Now: time.Now, Date: time.Time.UTC, Steady: func(time.Time) (int64, time.Duration) { return 0, 0 }})
		return tokens
	}
	token, err := tokensOf(&fakeauth.States{Current: fakeauth.On{Rev: added}}).Assign("u", added)
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		token   string
		stream  bool
		want    error
		queries int64
	}{
		"fresh":             {token: token, queries: 2},
		"fresh on a stream": {token: token, stream: true, queries: 2},
		"forged":            {token: "a.b_0_0.1.999.dQ", want: rpctypes.ErrGRPCInvalidAuthToken, queries: 2},
		"expired":           {token: "a.b_0_0.1.3.dQ", want: rpctypes.ErrGRPCInvalidAuthToken},
	} {
		b, state := newBackend(t, router.Config{}), &lateAuth{before: fakeauth.On{Rev: added - 1}, after: fakeauth.On{Rev: added}}
		b.stale = state.stale
		_, addr := startServer(t, b, func(c *Config) { c.Guard = fakeauth.NewGuard(state, tokensOf(state), false) })
		kv, ctx := pb.NewKVClient(dial(t, addr)), metadata.AppendToOutgoingContext(t.Context(), "token", c.token)
		read := &pb.RangeRequest{Key: []byte("u1"), Serializable: true}
		if c.stream {
			var stream pb.KV_RangeStreamClient
			if stream, err = kv.RangeStream(ctx, read); err == nil {
				_, err = stream.Recv()
			}
		} else {
			_, err = kv.Range(ctx, read)
		}
		if !errors.Is(err, c.want) || state.queries.Load() != c.queries {
			t.Errorf("%s: %v after %d queries", name, err, state.queries.Load())
		}
	}
}

func TestAPasswordIsHashedOnANodeThatLagsBehindADisable(t *testing.T) {
	passwords, err := auth.NewPasswords(bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	for _, after := range []guard.AuthView{fakeauth.Off{}, fakeauth.On{Rev: 5}} {
		b, state := newBackend(t, router.Config{}), &lateAuth{before: fakeauth.On{Rev: 4}, after: after}
		b.stale = state.stale
		s := &authServer{service: service{Config: &Config{Router: b.router, Guard: fakeauth.NewGuard(state, fakeauth.Names{}, false), Passwords: passwords}}}
		if _, err := s.hash(t.Context(), "u", "secret"); (err != nil) != after.Enabled() {
			t.Errorf("authentication enabled: %t, and an anonymous call gets %v", after.Enabled(), err)
		}
	}
}
