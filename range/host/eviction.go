package host

import (
	"errors"

	"github.com/cockroachdb/pebble/v2"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/range/snapshot"
)

// errEvicted tells Snapshots.complete that a range was held for an eviction, not for a snapshot.
var errEvicted = errors.New("host: the replica was stopped to give up keys")

// eviction takes the keys of a snapshot, and all above them, from one stale replica (R11). The
// replica is clipped. If that would leave it no key, its range was merged away, and it is erased.
type eviction struct {
	h  *Host
	id uint64
	by *snapshot.Header
	// within has the keys that may be dropped.
	within rangepb.Span
	// done is called once, on any goroutine.
	done func(error)
	// held are the ranges that cannot be loaded until the end.
	held []uint64
	// endDrop is nil until versions are dropped.
	endDrop func()
}

func (e *eviction) start() {
	if e.h.Snapshots.hurryDeletions(e.id, e.by.Span) {
		e.done(snapshot.ErrPending)
		return
	}
	e.stop(e.id, func() {
		// No merge can begin to take the replica over now, but one may have begun before.
		if left := e.h.merges.leftOf(e.id); left != 0 {
			e.stop(left, func() { e.end(e.run()) })
		} else {
			e.end(e.run())
		}
	})
}

// stop holds a range, and calls then in the background once its replica has left memory.
func (e *eviction) stop(id uint64, then func()) {
	if !e.h.Snapshots.tryHold(id) {
		e.end(errReplacing)
		return
	}
	e.held = append(e.held, id)
	e.h.stopReplica(id, then, e.done)
}

// run judges the replica by its rows, because it may have advanced before it stopped.
func (e *eviction) run() error {
	h, s := e.h, e.h.Snapshots
	saved, err := replica.Load(h.cfg.DB, e.id)
	if errors.Is(err, replica.ErrNoReplica) {
		return nil
	} else if err != nil {
		return err
	}
	d := saved.Descriptor
	span := d.Span()
	switch {
	case !span.Overlaps(e.by.Span):
		return nil
	case d.Epoch >= e.by.Epoch || !e.within.Covers(span):
		return &snapshot.HeldError{RangeID: e.id, Has: span, Of: e.by.Group, Span: e.by.Span}
	}
	s.abandonSending(e.id) // it may have begun to send a snapshot before it stopped
	if err := h.Readers.Replacing(e.id); err != nil {
		return err
	}
	in, err := s.newIncoming()
	if err != nil {
		return err
	}
	var t replica.Tombstone
	if e.by.Span.Contains(d.Start) {
		t = replica.MergedAway(d)
		t.Epoch = e.by.Epoch // which lets the left range apply the merge without it
	} else {
		in.Clips, span.Start = d, e.by.Span.Start
	}
	e.endDrop = h.Eraser.sweeper.debt.beginDrop(s.cfg.Engine, span)
	err = s.cfg.Engine.Fault.Write(func() error { return in.Remove(h.cfg.DB, h.cfg.MVCC, t, &span) })
	if err != nil {
		h.installFailed(e.id, err)
	} else {
		h.log.Info("clipped a replica that has missed a split", zap.Uint64("range", e.id),
			zap.String("at", adminpb.KeyText(e.by.Span.Start)), zap.Uint64("for-range", e.by.Group))
	}
	return errors.Join(err, in.Discard())
}

// end lets the held ranges load again.
func (e *eviction) end(err error) {
	h := e.h
	err = h.release(e.held, err)
	if e.endDrop != nil {
		e.endDrop()
		h.Eraser.sweeper.wanted.Store(true)
	}
	e.done(err)
}

// release lets ranges load again that were held to give up keys, and forgets the replicas that are gone. It adds
// its own errors to err, which is that of the change.
func (h *Host) release(held []uint64, err error) error {
	for _, id := range held {
		// A replica takes the rows that it loads for durable.
		err = errors.Join(err, h.Snapshots.cfg.Engine.Fault.Write(func() error { return h.cfg.DB.LogData(nil, pebble.Sync) }))
		err = errors.Join(err, h.Snapshots.complete(id, errEvicted))
		if err == nil && h.Readers.Known(id) == nil {
			h.forgetReplica(id)
			h.Eraser.cfg.Erased(id, false)
		}
	}
	return err
}
