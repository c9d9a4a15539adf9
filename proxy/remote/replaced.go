package remote

import (
	"context"
	"errors"
	"time"
)

// errReplaced ends a call to a node that does not answer it and does not lead the range any more.
var errReplaced = errors.New("remote: another node leads by now")

// replacedTicks is how many ticks make Config.ReplacedAfter.
const replacedTicks = 4

// leaderCall decides when a write or a latch that waits at the leader of a range is given up.
//
// That another node leads is not reason enough. After a transfer the old leader answers all that
// waited there, but the replica here may hear of the new leader before those answers arrive.
type leaderCall struct {
	rangeID, node uint64
	began         time.Time
	// replaced counts the ticks at which another node led, since node last did. Ticks are counted,
	// not time: a pause of this process does not count against the node.
	replaced int
}

// tick is called replacedTicks times in ReplacedAfter. It returns why the call is given up,
// errReplaced or context.DeadlineExceeded, and nil while it may wait.
func (c *leaderCall) tick(r *Ranges) error {
	if leader := r.followed(c.rangeID); leader == c.node {
		c.replaced = 0
	} else if leader != 0 {
		c.replaced++
	}
	switch {
	case c.replaced > replacedTicks:
		return errReplaced
	case time.Since(c.began) >= r.cfg.CallTimeout:
		return context.DeadlineExceeded
	}
	return nil
}

// whileLed returns a context for a call to a node as the leader of a range. When the call is
// given up the context ends, with the error of leaderCall.tick as its cause.
func (r *Ranges) whileLed(ctx context.Context, rangeID, node uint64) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	call, pause := leaderCall{rangeID: rangeID, node: node, began: time.Now()}, r.cfg.ReplacedAfter/replacedTicks
	// Most calls end before the first tick, and need no goroutine.
	first := time.AfterFunc(pause, func() {
		for ctx.Err() == nil {
			if err := call.tick(r); err != nil {
				cancel(err)
			}
			select {
			case <-time.After(pause):
			case <-ctx.Done():
			}
		}
	})
	return ctx, func() {
		first.Stop()
		cancel(nil)
	}
}
