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
		r.checkLater(c, share, context.AfterFunc(c.open, share.Release))
	}
}

func (r stalledReaders) checkLater(c *connection, share *router.Share, forget func() bool) {
	written, waits := c.written.Load(), r.responses.Waits()
	time.AfterFunc(r.patience, func() {
		switch {
		case !share.Large(): // it has been released
			forget()
		case c.written.Load()-written >= progressBytes || !r.responses.WaitedSince(waits):
			r.checkLater(c, share, forget)
		case c.conn.Close() == nil:
			r.logger.Warn("closed a connection that does not read its responses", zap.Stringer("remote", c.Addr))
		}
	})
}
