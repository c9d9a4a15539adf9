package standby

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// cluster is at revision 1. confirm may be nil.
type cluster struct{ confirm func() error }

func (cluster) LocalRevision() int64 { return 1 }
func (cluster) Saw(int64)            {}

func (c cluster) Confirm(context.Context) error {
	if c.confirm != nil {
		return c.confirm()
	}
	return nil
}

func forwarding() (*Gate, *Source) {
	g := New(Config{Cluster: cluster{}, Timeout: 7 * time.Second})
	source := NewSource(SourceConfig{IsFenced: func(err error) bool { return errors.Is(err, rpctypes.ErrGRPCCorrupt) }})
	g.Set(State{Mode: Following, Source: source})
	return g, source
}

func TestAWriteAcrossAPromotion(t *testing.T) {
	for name, c := range map[string]struct {
		atSource error
		end      Mode
		want     []string
		err      error
	}{
		"fenced, then promoted": {rpctypes.ErrGRPCCorrupt, Primary, []string{"source", "local"}, nil},
		"fenced, then released": {rpctypes.ErrGRPCCorrupt, Following, []string{"source", "source"}, nil},
		"fenced for ever":       {rpctypes.ErrGRPCCorrupt, Promoting, []string{"source"}, ErrPromoting},
		"applied":               {nil, Primary, []string{"source"}, nil},
		"timed out":             {rpctypes.ErrGRPCTimeout, Primary, []string{"source"}, rpctypes.ErrGRPCTimeout},
		"no space":              {rpctypes.ErrGRPCNoSpace, Primary, []string{"source"}, rpctypes.ErrGRPCNoSpace},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				g, source := forwarding()
				var got []string
				done := make(chan error, 1)
				go func() {
					done <- g.Write(t.Context(), nil, func(_ context.Context, s *Source) error {
						if s == nil {
							got = append(got, "local")
						} else if got = append(got, "source"); len(got) == 1 {
							return c.atSource
						}
						return nil
					})
				}()
				synctest.Wait() // the fence comes before the news of the promotion
				g.Set(State{Mode: Promoting, Source: source})
				synctest.Wait()
				g.Set(State{Mode: c.end, Source: source})
				if err := <-done; !errors.Is(err, c.err) || !slices.Equal(got, c.want) {
					t.Errorf("attempts %v, error %v; want %v, %v", got, err, c.want, c.err)
				}
			})
		})
	}
}

func TestAFenceWithoutAPromotionIsReported(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g, _ := forwarding()
		err := g.Write(t.Context(), nil, func(context.Context, *Source) error { return rpctypes.ErrGRPCCorrupt })
		if !errors.Is(err, rpctypes.ErrGRPCCorrupt) {
			t.Errorf("got %v", err)
		}
	})
}

func TestAForcedPromotionEndsTheWaitForTheSource(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g, _ := forwarding()
		err := g.Read(t.Context(), nil, func(ctx context.Context, s *Source) error {
			if s != nil {
				g.Set(State{})
				<-ctx.Done()
			}
			return ctx.Err()
		})
		if err != nil {
			t.Error(err)
		}
	})
}

func TestAHeldRequestReservesMemoryUntilItRunsHere(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g, _ := forwarding()
		g.Set(State{Mode: Promoting})
		reserved, full := false, errors.New("full")
		reserve := func() (func(), error) {
			if reserved {
				return nil, full
			}
			reserved = true
			return func() { reserved = false }, nil
		}
		done := make(chan error)
		for range 2 {
			go func() {
				done <- g.Write(t.Context(), reserve, func(context.Context, *Source) error {
					if reserved {
						t.Error("the request counts twice")
					}
					return nil
				})
			}()
			synctest.Wait()
		}
		if err := <-done; !errors.Is(err, full) {
			t.Errorf("the second request: %v", err)
		}
		g.Set(State{})
		if err := <-done; err != nil {
			t.Errorf("the first request: %v", err)
		}
	})
}

func TestALocalWriteUnderAnOutdatedState(t *testing.T) {
	for name, c := range map[string]struct {
		news     Mode
		attempts int
		err      error
	}{"follower": {Following, 2, nil}, "fenced": {Fenced, 1, followwire.ErrFenced}, "fence released": {Primary, 2, nil}} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				g, source := forwarding()
				g.Set(State{})
				time.AfterFunc(time.Millisecond, func() { g.Set(State{Mode: c.news, Source: source}) })
				attempts := 0
				err := g.Write(t.Context(), nil, func(_ context.Context, s *Source) error {
					if attempts++; attempts == 1 {
						return placementpb.ErrGRPCReadOnly
					}
					if (s != nil) != (c.news == Following) {
						t.Errorf("the second attempt went to %v", s)
					}
					return nil
				})
				if !errors.Is(err, c.err) || attempts != c.attempts {
					t.Errorf("%d attempts, error %v; want %d, %v", attempts, err, c.attempts, c.err)
				}
			})
		})
	}
}

func TestARejectionNeedsTheCurrentState(t *testing.T) {
	var g *Gate
	g = New(Config{Cluster: cluster{confirm: func() error { g.Set(State{}); return nil }}})
	for _, outdated := range []Mode{Loading, Following, Stopped, Fenced} {
		g.Set(State{Mode: outdated})
		if err := g.Write(t.Context(), nil, func(context.Context, *Source) error { return nil }); err != nil {
			t.Errorf("mode %d: %v", outdated, err)
		}
	}
}

func TestAFenceOvertakesARead(t *testing.T) {
	for name, c := range map[string]struct {
		modes []Mode
		err   error
	}{
		"seen":                 {[]Mode{Fenced}, followwire.ErrFenced},
		"missed":               {[]Mode{Following}, ErrOvertaken},
		"and promoted again":   {[]Mode{Fenced, Following, Primary}, ErrOvertaken},
		"and loading the rest": {[]Mode{Loading}, ErrLoading},
	} {
		g := New(Config{})
		began := g.Mark()
		err := g.Read(t.Context(), nil, func(context.Context, *Source) error {
			for _, mode := range c.modes {
				g.Set(State{Mode: mode})
			}
			return nil
		})
		if after := g.Current(t.Context(), began); !errors.Is(err, c.err) || !errors.Is(after, c.err) {
			t.Errorf("%s: got %v and %v, want %v", name, err, after, c.err)
		}
	}
}

func TestAWriteAtAnAbandonedSourceIsNotAcknowledged(t *testing.T) {
	var g *Gate
	for name, confirm := range map[string]func() error{
		"cut off":           func() error { return context.DeadlineExceeded },
		"promoted by force": func() error { g.Set(State{Epoch: 1000}); return nil },
	} {
		g = New(Config{Cluster: cluster{confirm: confirm}})
		g.Set(State{Mode: Following, Source: NewSource(SourceConfig{})})
		attempts := 0
		err := g.Write(t.Context(), nil, func(context.Context, *Source) error { attempts++; return nil })
		if !errors.Is(err, rpctypes.ErrGRPCTimeout) || attempts != 1 {
			t.Errorf("%s: %d attempts, error %v", name, attempts, err)
		}
	}
}

func TestAnAnswerOfTheSourceDoesNotOutlastAPromotion(t *testing.T) {
	g, _ := forwarding()
	answeredHere := false
	err := g.Read(t.Context(), nil, func(_ context.Context, s *Source) error {
		g.Set(State{})
		answeredHere = s == nil
		return nil
	})
	if err != nil || !answeredHere {
		t.Errorf("answered here: %t, error %v", answeredHere, err)
	}
}

func TestAPromotionDoesNotHoldRenewalsOrProbes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g, source := forwarding()
		g.Set(State{Mode: Promoting, Source: source})
		var at *Source
		err := g.Renew(t.Context(), func(_ context.Context, s *Source) error { at = s; return nil })
		if err != nil || at != source {
			t.Errorf("the renewal went to %v: %v", at, err)
		}
		if err := g.Ready(t.Context()); err != nil {
			t.Errorf("the probe: %v", err)
		}
	})
}

func TestWhatEndsAWatchStream(t *testing.T) {
	for name, c := range map[string]struct {
		states           []State
		client, follower error
	}{
		"promotion":     {states: []State{{Mode: Promoting}, {}}},
		"stop":          {states: []State{{Mode: Stopped}}},
		"reload":        {[]State{{Mode: Loading, Epoch: 1}, {Mode: Following, Epoch: 1}}, ErrLoading, ErrLoading},
		"unseen reload": {[]State{{Mode: Following, Epoch: 1}}, ErrGap, ErrGap},
		"bump":          {[]State{{Epoch: 1000}}, ErrGap, ErrGap},
		"fence":         {[]State{{Mode: Fenced}, {}}, followwire.ErrFenced, nil},
	} {
		g, _ := forwarding()
		client := g.Watch(t.Context())
		follower := g.Watch(metadata.NewIncomingContext(t.Context(), metadata.Pairs(followwire.FollowerHeader, "1")))
		for _, s := range c.states {
			g.Set(s)
		}
		if a, b := context.Cause(client), context.Cause(follower); !errors.Is(a, c.client) || !errors.Is(b, c.follower) {
			t.Errorf("%s: the client's stream: %v, the follower's: %v", name, a, b)
		}
		if err := g.Watch(t.Context()).Err(); err != nil {
			t.Errorf("%s: a new stream: %v", name, err)
		}
	}
}
