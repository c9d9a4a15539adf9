package router

import (
	"errors"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/proto/depositpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Effects that a full link has held up must not go through the sequencer instead.
func TestADepositThatDoesNotSucceed(t *testing.T) {
	for _, c := range []struct {
		name string
		// Without an answer, the deposit outlasts the request.
		answer, want error
	}{
		{"another leader", errors.New("the latch has ended"), nil},
		{"a full link", deposit.ErrLinkFull, ErrTooManyRequests},
		{"no time left", nil, ErrTooManyRequests},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t, 1, "m")
			w.sendCut()
			cfg := &w.router.cfg
			cfg.DepositBytes, cfg.RequestTimeout = 1, time.Second
			cfg.Version = func() placementpb.Version { return 6 }
			cfg.Deposit = func(_ *depositpb.DepositRequest, done func(error)) func() {
				if c.answer == nil {
					return func() { done(errors.New("cancelled")) }
				}
				w.post("deposit", func() { done(c.answer) })
				return func() {}
			}
			o := w.start(putBoth("a", "z"))
			for w.step() {
				continue
			}
			if committed := len(w.log) > 0; !o.done || !errors.Is(o.err, c.want) || committed != (c.want == nil) {
				t.Errorf("done: %t, committed: %t, error: %v", o.done, committed, o.err)
			}
			for id, r := range w.ranges {
				if len(r.latches) > 0 {
					t.Errorf("range %d is still latched", id)
				}
			}
		})
	}
}
