package standby

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

func forwarding() (*Gate, *Source) {
	g := New(Config{Revision: func() int64 { return 1 }, Timeout: 7 * time.Second})
	source := NewSource(SourceConfig{IsFenced: func(err error) bool { return errors.Is(err, rpctypes.ErrGRPCCorrupt) }})
	g.Set(State{Following, source})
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
			synctest.Test(t, func(t *testing.T) {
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
				g.Set(State{Promoting, source})
				synctest.Wait()
				g.Set(State{c.end, source})
				if err := <-done; !errors.Is(err, c.err) || !slices.Equal(got, c.want) {
					t.Errorf("attempts %v, error %v; want %v, %v", got, err, c.want, c.err)
				}
			})
		})
	}
}

func TestAFenceWithoutAPromotionIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, _ := forwarding()
		err := g.Write(t.Context(), nil, func(context.Context, *Source) error { return rpctypes.ErrGRPCCorrupt })
		if !errors.Is(err, rpctypes.ErrGRPCCorrupt) {
			t.Errorf("got %v", err)
		}
	})
}

func TestAForcedPromotionEndsTheWaitForTheSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, _ := forwarding()
		err := g.Idempotent(t.Context(), func(ctx context.Context, s *Source) error {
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

func TestHeldRequestsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, _ := forwarding()
		g.Set(State{Mode: Promoting})
		done := make(chan error)
		for range 2 {
			go func() {
				done <- g.Write(t.Context(), func() int { return maxHeldBytes / 2 }, func(context.Context, *Source) error { return nil })
			}()
			synctest.Wait()
		}
		if err := <-done; !errors.Is(err, rpctypes.ErrGRPCRequestTooManyRequests) {
			t.Errorf("the second request: %v", err)
		}
		g.Set(State{})
		if err := <-done; err != nil || g.held.Load() != 0 {
			t.Errorf("the first request: %v, with %d bytes still held", err, g.held.Load())
		}
	})
}
