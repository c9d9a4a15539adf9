package standby

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// fakeMember holds calls as etcd does: all while it hangs, and without a leader those that require none.
type fakeMember struct {
	grpc.ClientConnInterface
	hangs, leaderless bool
	err               error
	calls             atomic.Int32
}

func (m *fakeMember) Invoke(ctx context.Context, _ string, _, _ any, _ ...grpc.CallOption) error {
	m.calls.Add(1)
	md, _ := metadata.FromOutgoingContext(ctx)
	switch {
	case m.leaderless && len(md.Get(rpctypes.MetadataRequireLeaderKey)) > 0:
		return rpctypes.ErrGRPCNoLeader
	case m.leaderless, m.hangs:
		<-ctx.Done()
		return status.FromContextError(ctx.Err()).Err()
	}
	return m.err
}

func nothingCopied() int64 { return 0 }

func sourceOf(members ...*fakeMember) *Source {
	cfg := SourceConfig{Timeout: 7 * time.Second, Copied: nothingCopied, IsFenced: func(error) bool { return false }}
	for _, m := range members {
		cfg.Members = append(cfg.Members, Member{m, m})
	}
	return NewSource(cfg)
}

func TestReadsAndLaterWritesAvoidAFaultyMember(t *testing.T) {
	for name, c := range map[string]struct {
		faulty *fakeMember
		delay  time.Duration
	}{
		"no leader": {&fakeMember{leaderless: true}, 0}, "silent": {&fakeMember{hangs: true}, slowAfter},
		"stopping": {&fakeMember{err: rpctypes.ErrGRPCStopped}, 0},
	} {
		bubble.Test(t, func(t *testing.T) {
			source, began := sourceOf(c.faulty, new(fakeMember), new(fakeMember)), time.Now()
			for range 10 {
				_, err := source.revision.get(t.Context())
				if err = errors.Join(err, source.As("").Call(t.Context(), "", nil, nil)); err != nil {
					t.Fatalf("%s: %v", name, err)
				}
			}
			if took := time.Since(began); took != c.delay || c.faulty.calls.Load() != 1 {
				t.Errorf("%s: %v, with %d calls of the faulty member", name, took, c.faulty.calls.Load())
			}
		})
	}
}

func TestAWriteGoesToAnotherMemberOnlyIfItHadNoEffect(t *testing.T) {
	for name, c := range map[string]struct {
		faulty   *fakeMember
		repeated bool
	}{
		"no leader": {&fakeMember{leaderless: true}, true}, "silent": {&fakeMember{hangs: true}, false},
		"timeout": {&fakeMember{err: rpctypes.ErrGRPCTimeoutDueToLeaderFail}, false},
	} {
		bubble.Test(t, func(t *testing.T) {
			other := new(fakeMember)
			session := sourceOf(c.faulty, other).As("")
			if err := session.Call(t.Context(), "", nil, nil); (err == nil) != c.repeated || (other.calls.Load() == 1) != c.repeated {
				t.Errorf("%s: %v, with %d calls of the other member", name, err, other.calls.Load())
			}
			if err := session.Call(t.Context(), "", nil, nil); err != nil {
				t.Errorf("%s, the next write: %v", name, err)
			}
		})
	}
}

func TestAClientThatRequiresALeaderDoesNotWaitForOne(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		source, began := sourceOf(&fakeMember{leaderless: true}, &fakeMember{leaderless: true}), time.Now()
		err := source.As("").Call(metadata.NewIncomingContext(t.Context(), requireLeader()), "", nil, nil)
		if !leaderless(err) || time.Since(began) > 0 {
			t.Errorf("%v after %v", err, time.Since(began))
		}
	})
}
