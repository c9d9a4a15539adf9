package transport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
)

// Snapshots go over a second connection to a node, so that no heartbeat waits behind one,
// at a pace that all of a node share. A stream is: an empty frame, which says who sends to
// whom, then chunks as they are, then the end. An empty chunk marks the rest as urgent (Urgency).
// The receiver answers when the snapshot is installed, or is of no use any more.

// SnapshotSink takes one snapshot of another node. Its methods are called one after the
// other.
type SnapshotSink interface {
	// Take takes the next chunk, which is good during the call. An error refuses the rest.
	Take(chunk []byte) error
	// Finish says that there is no more. It returns when the snapshot is installed, or
	// nobody wants it.
	Finish(ctx context.Context) error
	// Abort says that no more comes: the stream broke, or Take or Finish failed.
	Abort(why error)
	// Expedite says that a quorum waits for the snapshot. It may come before any chunk.
	Expedite()
	// Obsolete is closed when the rest of the snapshot is not wanted, which ends its stream between two chunks.
	Obsolete() <-chan struct{}
}

const (
	snapshotService = "hawser.snapshots"
	// maxSnapshotSends and maxSnapshotReceives bound the snapshots that a node sends and
	// takes at once; more wait, or are refused. Each has a view of the engine open, or
	// takes room on the disk. Repairs and urgent snapshots have further slots, so many for each receiver.
	maxSnapshotSends    = 2
	maxSnapshotReceives = 4
	// snapshotSilence without a chunk ends a stream: its sender hangs.
	snapshotSilence = time.Minute
	// DefaultSnapshotRate is in bytes a second, over all snapshots that a node sends. It leaves
	// a sixth of a gigabit link.
	DefaultSnapshotRate = 96 << 20
	// defaultRepairRate takes its place for repairs, while the link has no queue. One node often leads all
	// the ranges that a lost member held, so it may send as much as eight nodes would.
	defaultRepairRate = 8 * DefaultSnapshotRate
)

// sendError is the failure of a snapshot's stream. Its methods tell the sender what it means.
type sendError struct{ error }

func (e sendError) Unwrap() error { return e.error }

// ReceiverBusy reports that the receiver's slots were taken.
func (e sendError) ReceiverBusy() bool { return errors.Is(e.error, errReceiverBusy) }

// Unconnected reports that the receiver was not reached, or that the connection broke.
func (e sendError) Unconnected() bool { return status.Code(e.error) == codes.Unavailable }

// errReceiverBusy refuses a snapshot while all slots are taken.
var errReceiverBusy = status.Error(codes.ResourceExhausted, "transport: too many snapshots are being received")

// SendSnapshot sends a snapshot to a node: the chunks that next appends to dst, until it
// says that one was the last. It waits for a slot, for the pace, and for the receiver's
// answer: nil says that the receiver has installed it, or had no use for it.
func (t *Transport) SendSnapshot(ctx context.Context, node uint64, u Urgency, next func(dst []byte) (chunk []byte, last bool, err error)) (err error) {
	p := t.peer(node)
	if p == nil {
		return fmt.Errorf("transport: snapshot for node %x, which is no peer", node)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(p.ctx, cancel)()
	release, err := t.sendSlot(ctx, p, u)
	if err != nil {
		return err
	}
	defer release()
	if u.Repair {
		t.pace.repairs.Add(1)
		defer t.pace.repairs.Add(-1)
	}
	// A receiver whose disk hangs must not keep the slot from other nodes' snapshots.
	hung := time.AfterFunc(snapshotSilence, release)
	defer hung.Stop()
	closeSocket := p.snapshots.closer()
	defer func() {
		if fromStranger(err) {
			closeSocket()
		}
		if err != nil {
			err = sendError{err}
		}
	}()
	s, err := open(ctx, p.snapshots, snapshotService)
	if err != nil {
		return err
	}
	if err := t.sendHello(s, node); err != nil {
		return answer(s, err)
	}
	paused := cmp.Or(u.Paused, new(atomic.Bool))
	for sent, last, announced := 0, false, false; !last; {
		paused.Store(true)
		room, began := chunkBuffers.Get(0), time.Now()
		if *room, last, err = next(*room); err != nil {
			return err
		}
		chunk := *room
		if err := t.awaitTurn(ctx, p, u, len(chunk), sent, t.pace.rest(time.Since(began), u)); err != nil {
			return err
		}
		paused.Store(false)
		sent += len(chunk)
		if !announced && u.now() { // An empty chunk tells the receiver.
			announced = true
			if err := s.SendMsg(&message{mem.SliceBuffer(nil)}); err != nil {
				return answer(s, err)
			}
		}
		hung.Reset(snapshotSilence)
		p.snapshotBytes.Add(uint64(len(chunk)))
		if err := s.SendMsg(&message{mem.NewBuffer(room, &chunkBuffers)}); err != nil {
			return answer(s, err)
		}
	}
	return answer(s, s.CloseSend())
}

// awaitTurn waits until a chunk of n bytes may follow those that were sent to a peer. Unless it is
// urgent, that takes at least rest.
func (t *Transport) awaitTurn(ctx context.Context, p *peer, u Urgency, n, sent int, rest time.Duration) error {
	if u.now() {
		t.precedence.flowing()
		if !background.Closed(u.Demanded) {
			return p.demand.giveWay(ctx, u.Demanded)
		}
		// Until then the receiver may still reject it, because it needs another snapshot first.
		if sent > 2*streamWindow {
			p.demand.flowing()
		}
		return nil
	}
	if err := t.precedence.giveWay(ctx, u.Begun); err != nil {
		return err
	}
	return t.pace.waitUnless(ctx, n, rest, u)
}

// answer waits for what the receiver says, which tells more than that sending failed.
func answer(s grpc.ClientStream, failed error) error {
	var m message
	switch err := s.RecvMsg(&m); {
	case err == nil:
		m.free()
		return failed
	case errors.Is(err, io.EOF):
		return cmp.Or(failed, errors.New("transport: no answer to a snapshot"))
	default:
		return err
	}
}

// takeSnapshot takes one snapshot of another node.
func (t *Transport) takeSnapshot(s grpc.ServerStream) error {
	var node uint64
	if err := t.receiveFrame(s, &node); err != nil {
		return err
	}
	if err := t.receiveSnapshot(s, node); err != nil {
		if _, ok := status.FromError(err); ok {
			return err
		}
		return status.Error(codes.FailedPrecondition, err.Error())
	}
	return t.sendHello(s, node)
}

// receiveSnapshot gives the chunks of a stream to a sink, and returns when the snapshot is installed or nobody
// wants it. It takes its slot and its sink after the first chunk, which says whether it is urgent.
func (t *Transport) receiveSnapshot(s grpc.ServerStream, from uint64) (err error) {
	chunk, ended, err := t.nextChunk(s, from, nil)
	if err != nil {
		return err
	}
	slots := t.receiving
	if !ended && len(chunk.data()) == 0 {
		slots = t.receivingUrgent
	}
	select {
	case slots <- struct{}{}:
		defer func() { <-slots }()
	default:
		return errReceiverBusy
	}
	sink, err := t.cfg.Snapshots(from)
	if err != nil {
		return err
	}
	for urgent := false; err == nil && !ended; {
		switch data := chunk.data(); {
		case len(data) == 0: // The rest is urgent.
			urgent = true
			sink.Expedite()
		case urgent:
			if err = sink.Take(data); err == nil {
				t.precedence.flowing()
			}
		default:
			if err = t.precedence.giveWay(s.Context(), sink.Obsolete()); err == nil {
				err = sink.Take(data)
			}
		}
		if chunk.free(); err == nil {
			chunk, ended, err = t.nextChunk(s, from, sink.Obsolete())
		}
	}
	if err == nil {
		err = sink.Finish(s.Context())
	}
	if err != nil {
		sink.Abort(err)
	}
	return err
}

// nextChunk receives a chunk, or the end of the stream. It gives up on a silent sender, and once obsolete is closed.
// After an error the stream must end.
func (t *Transport) nextChunk(s grpc.ServerStream, from uint64, obsolete <-chan struct{}) (chunk *message, ended bool, err error) {
	m, received := new(message), make(chan error, 1)
	go func() { received <- s.RecvMsg((*chunkMessage)(m)) }() // It ends with the stream at the latest.
	select {
	case <-obsolete:
		return nil, false, status.Error(codes.Aborted, "a later leader sends this snapshot")
	case <-time.After(snapshotSilence):
		return nil, false, status.Errorf(codes.DeadlineExceeded, "no chunk of a snapshot for %s", snapshotSilence)
	case err = <-received:
	}
	if errors.Is(err, io.EOF) {
		return nil, true, nil
	}
	t.received(from, len(m.data()))
	return m, false, err
}
