package proxy

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proxy/router"
)

// stalledReaders closes the connection of a client that has stopped reading while its responses
// hold the memory that others wait for. Nothing else would make gRPC let go of them.
type stalledReaders struct {
	responses *router.Responses
	patience  time.Duration
	logger    *zap.Logger
}

// watch follows a large response until it has been written.
func (r stalledReaders) watch(ctx context.Context, share *router.Share) {
	if c := connectionOf(ctx); c != nil {
		// gRPC leaves the buffers of a closed connection to the garbage collector, which may not run soon.
		forget := context.AfterFunc(c.open, share.Release)
		r.checkLater(c, share, forget, r.markOf(c), oversizeChecks)
	}
}

// stallChecks divides the patience. A tenant that keeps another client waiting gets only one such part, so the
// memory is free before that client's request fails.
const stallChecks = 8

// oversizeChecks is how often a response beyond a tenant's part may be found to keep another client waiting,
// however fast it is read. That client waits for half of the patience.
const oversizeChecks = stallChecks/2 - 1

// readMark is the state when the patience with a connection began, and the number of checks since.
type readMark struct {
	written, waits uint64
	checks         int
}

func (r stalledReaders) markOf(c *connection) readMark {
	return readMark{written: c.written.Load(), waits: r.responses.Waits()}
}

// checkLater schedules the next check of a response. grace is what remains of oversizeChecks.
func (r stalledReaders) checkLater(c *connection, share *router.Share, forget func() bool, last readMark, grace int) {
	time.AfterFunc(r.patience/stallChecks, func() {
		obstructs, oversize := share.Obstructs()
		if oversize {
			grace--
		}
		switch last.checks++; {
		case !share.Large(): // it has been released
			forget()
		case grace > 0 && c.written.Load()-last.written >= progressBytes, last.checks == stallChecks && !r.responses.WaitedSince(last.waits):
			r.checkLater(c, share, forget, r.markOf(c), grace)
		case last.checks < stallChecks && !obstructs:
			r.checkLater(c, share, forget, last, grace)
		case c.conn.Close() == nil:
			r.logger.Warn("closed a connection that does not read its responses", zap.Stringer("remote", c.Addr))
		}
	})
}
