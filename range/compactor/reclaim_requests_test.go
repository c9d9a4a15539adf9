package compactor

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// slowEngine estimates no garbage.
type slowEngine struct {
	ReclaimEngine
	needs time.Duration
	err   error
}

func (slowEngine) Size() engine.Size           { return engine.Size{} }
func (slowEngine) Flush(context.Context) error { return nil }

func (e slowEngine) Merge(context.Context) error {
	<-time.After(e.needs)
	return e.err
}

func TestRequestedCompactionsArePacedAndLogged(t *testing.T) {
	const s = time.Second
	for name, c := range map[string]struct {
		engine slowEngine
		// waits are those of a request after the start, after a removal, and without one.
		waits [3]time.Duration
		lines int
	}{
		"short":   {slowEngine{needs: s / 10}, [3]time.Duration{s / 10, s, 0}, 2},
		"long":    {slowEngine{needs: 5 * s}, [3]time.Duration{5 * s, 10 * s, 0}, 2},
		"failing": {slowEngine{err: errors.New("full")}, [3]time.Duration{0, s, s}, 1},
	} {
		bubble.Test(t, func(t *testing.T) {
			var removed atomic.Int64
			core, logs := observer.New(zap.InfoLevel)
			no := func() bool { return false }
			d := NewDiskReclaimer(ReclaimConfig{
				Engine: c.engine, ReserveBytes: 256 << 20, LogBytes: func() int64 { return 0 }, Removed: removed.Load,
				LowDisk: no, Tight: no, OverQuota: no, Alarmed: no, Fault: func() error { return nil }, Logger: zap.New(core),
			})
			g := background.NewGroup(background.System{})
			defer g.Stop()
			d.Start(g)
			var waits [3]time.Duration
			for i := range waits {
				began := time.Now()
				done := make(chan struct{})
				d.Request(func() { close(done) })
				<-done
				waits[i] = time.Since(began)
				removed.Store(1)
			}
			if waits != c.waits || logs.Len() != c.lines {
				t.Errorf("%s: waits of %v and %d log lines, want %v and %d", name, waits, logs.Len(), c.waits, c.lines)
			}
		})
	}
}
