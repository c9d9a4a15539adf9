package node

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/store"
)

// giveUpTimeout bounds the hand-over of a start that is given up.
const giveUpTimeout = 10 * time.Second

// Close drains the node and stops it. Other nodes take over what it leads; then it takes no
// new requests, ends the streams, lets requests under way finish, hands the revisions over
// without a gap (R2) and closes the engine. The fault that ended the node, or ends it
// meanwhile, is in the chain of the error.
func (n *Node) Close(ctx context.Context) (err error) {
	n.closeOnce.Do(func() {
		err = n.end(nil, func() error {
			n.leave(ctx)
			drained := n.drain(ctx)
			n.announceStop()
			return errors.Join(drained, n.stopCore(ctx, true))
		})
	})
	return err
}

// drain lets running requests finish and stops the server. Whatever outlasts the request
// timeout, such as a watch whose client does not read, is cut off, and that is no error.
func (n *process) drain(ctx context.Context) error {
	n.endServing()
	defer n.server.Stop()
	if n.front.Members.Excluded() != nil {
		// The cluster no longer answers this node, so no request that waits for it can finish.
		n.front.Router.Stop()
		n.front.Client.Stop()
	}
	limited, cancel := context.WithTimeout(ctx, n.server.RequestTimeout())
	defer cancel()
	delegated := drainDelegated(n.front.Router)
	err := n.server.Drain(limited)
	background.WaitFor(limited, delegated)
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		n.log.Warn("closing client connections that are still busy", zap.Duration("waited", n.server.RequestTimeout()))
		return nil
	}
	return err
}

// drainDelegated refuses the requests of other nodes. The channel closes when none is left.
func drainDelegated(r *router.Router) <-chan struct{} {
	drained := make(chan struct{})
	r.Delegated().Drain(func() { close(drained) })
	return drained
}

// end returns, with the errors of stop, why the node ends: what is known already
// and the node's fault. Once the engine has given up with locks held, stop may wait
// for ever for who writes to it, and nothing is left to be done in order: end does
// not wait for it then. Nor does it wait long for a removed node, whose engine may
// wait for a flush into a directory that is gone.
func (n *Node) end(why error, stop func() error) error {
	stopped := make(chan error, 1)
	go func() { stopped <- stop() }()
	var abandon <-chan time.Time
	if n.core.Members.WasRemoved() {
		abandon = time.After(giveUpTimeout)
	}
	var err error
	select {
	case err = <-stopped:
	case <-abandon:
		err = engine.ErrNotClosed
	case <-n.core.engine.Fault.Locked():
		err = engine.ErrNotClosed
		defer n.closeListeners()
	}
	if fault := n.core.Err(); fault != nil {
		n.fail(fault) // watchStore may have ended before it saw it
	}
	err = errors.Join(why, err)
	if p := n.fault.Load(); p != nil && !errors.Is(err, *p) {
		err = errors.Join(*p, err)
	}
	return err
}

// stopCore ends all work, waits for everything that may use the engine, and closes it. The clients'
// server has stopped.
func (n *Node) stopCore(ctx context.Context, handOver bool) error {
	c := n.core
	handOver = handOver && !c.Members.WasRemoved()
	if handOver && c.Err() == nil {
		n.awaitForwardedWrites(ctx)
		n.leave(ctx) // something may have come back meanwhile
	}
	if handOver && c.Err() == nil && !n.cutOff() {
		done := make(chan struct{})
		c.Placement.HandOver(func() { close(done) })
		if n.awaitOthers(ctx, done) {
			n.log.Warn("stopping without a clean sequencer shutdown; some revision numbers will be skipped")
		}
	}
	close(n.stopping)
	n.tasks.Stop()
	c.Router.Stop()
	c.Compactor.Stop()
	c.Store.Stop()
	c.Keyspace.Ranges.Close()
	c.Client.Stop()
	n.peering.stop()
	n.running.Wait()
	n.tasks.Wait()
	// The last tick may have begun more work on the engine.
	n.peering.snapshots.Wait()
	<-drainDelegated(c.Router) // they may have views of the engine
	if c.Members.WasRemoved() || c.engine.WasDeleted() {
		c.engine.Abandon() // its directory may be deleted at this moment
	} else if handOver && c.Err() == nil {
		n.flush(ctx)
	}
	return c.Close()
}

// flush spares the next start to read all of it from the engine's log again.
// Nothing rests on it: without room the engine would try again and again, and a
// slow disk must not keep the node from its end.
func (n *Node) flush(ctx context.Context) {
	free, err := n.core.engine.FreeBytes()
	if err == nil && free < n.core.engine.ReserveBytes() {
		err = store.ErrNoSpace
	}
	if err == nil {
		defer n.core.engine.Hurry()()
		err = n.core.engine.Flush(ctx)
	}
	if err != nil {
		n.log.Warn("stopping without a memtable flush; the next start will replay the WAL", zap.Error(err))
	}
}
