package remote

import (
	"container/list"
	"context"
	"errors"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// writeStream carries all writes to one node on one gRPC stream, because a call for each costs
// several times the write. Writes that queue up while the stream is busy leave as one message.
//
// The first write opens the stream. When it breaks, the fate of the sent writes is unknown, the
// queued ones fail with ErrNotSent, and the next write opens another.
type writeStream struct {
	peer *grpcPeer
	wake chan struct{} // of one element

	mu struct {
		sync.Mutex
		running bool
		last    uint64    // the highest number given
		queue   list.List // of *streamWrite
		sent    map[uint64]*streamWrite
	}
}

// streamWrite is a PendingWrite. Its mutable fields are guarded by writeStream.mu.
type streamWrite struct {
	stream *writeStream
	size   int
	// m and queued are nil once the write has left the queue, and done once it is answered.
	m      *rangepb.WriteRequest
	queued *list.Element
	done   func(*rangepb.WriteResponse, error)
}

// maxBatchBytes bounds a message of the stream. A larger write travels alone.
const maxBatchBytes = 1 << 20

// writeBytes is at least the size of a write in a batch.
func writeBytes(m *rangepb.WriteRequest) int {
	const overhead = 96
	return overhead + len(m.GetPut()) + len(m.GetTxn()) + len(m.GetDeleteRange()) + len(m.GetRange())
}

func (w *writeStream) open(p *grpcPeer) {
	w.peer, w.wake = p, make(chan struct{}, 1)
	w.mu.sent = make(map[uint64]*streamWrite)
}

// add queues a write.
func (w *writeStream) add(m *rangepb.WriteRequest, done func(*rangepb.WriteResponse, error)) *streamWrite {
	c := &streamWrite{stream: w, m: m, size: writeBytes(m), done: done}
	w.mu.Lock()
	c.queued = w.mu.queue.PushBack(c)
	first, running := w.mu.queue.Len() == 1, w.mu.running
	w.mu.running = true
	w.mu.Unlock()
	if running && first {
		signal(w.wake)
	}
	if !running && !w.peer.spawn(w.run) {
		w.end(errClosed)
	}
	return c
}

// Withdraw implements PendingWrite.
func (c *streamWrite) Withdraw() { c.finish(nil, context.Canceled, true) }

// Cancel implements PendingWrite.
func (c *streamWrite) Cancel() { c.finish(nil, context.Canceled, false) }

// finish answers the write, unless it is answered already.
func (c *streamWrite) finish(out *rangepb.WriteResponse, err error, onlyIfQueued bool) {
	w := c.stream
	w.mu.Lock()
	done := c.done
	if done == nil || onlyIfQueued && c.queued == nil {
		w.mu.Unlock()
		return
	}
	if c.queued != nil {
		w.mu.queue.Remove(c.queued)
		err = errors.Join(ErrNotSent, err)
	}
	c.m, c.queued, c.done = nil, nil, nil
	w.mu.Unlock()
	done(out, err)
}

// run opens a stream and sends the queue until the stream breaks.
func (w *writeStream) run() {
	ctx, cancel := context.WithCancel(w.peer.ctx)
	defer cancel()
	conn, err := w.peer.conn()
	var g grpc.BidiStreamingClient[rangepb.WritesRequest, rangepb.WritesResponse]
	if err == nil {
		g, err = rangepb.NewRangesClient(conn).Writes(ctx)
	}
	if err != nil {
		w.end(err)
		return
	}
	broken := make(chan error, 1)
	go func() { broken <- w.receive(g) }()
	loop := w.peer.pacer.NewLoop()
	for {
		loop.AwaitTurn()
		if w.sendQueue(g) != nil {
			cancel() // the receiver knows why, if there is a reason
			w.end(<-broken)
			return
		}
		select {
		case <-w.wake:
		case err := <-broken:
			w.end(err)
			return
		}
	}
}

// sendQueue sends what is queued, in as many messages as its size needs.
func (w *writeStream) sendQueue(g grpc.BidiStreamingClient[rangepb.WritesRequest, rangepb.WritesResponse]) error {
	for {
		batch, more := w.take()
		if len(batch) == 0 {
			return nil
		}
		if err := g.Send(&rangepb.WritesRequest{Writes: batch}); err != nil || !more {
			return err
		}
	}
}

// take returns the next batch, and whether it has left any behind. Its writes count as sent from here on.
func (w *writeStream) take() (batch []*rangepb.NumberedWrite, more bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for size := 0; w.mu.queue.Len() > 0; {
		c := w.mu.queue.Front().Value.(*streamWrite)
		if size += c.size; size > maxBatchBytes && len(batch) > 0 {
			break
		}
		w.mu.queue.Remove(c.queued)
		w.mu.last++
		w.mu.sent[w.mu.last] = c
		batch = append(batch, &rangepb.NumberedWrite{Number: w.mu.last, Write: c.m})
		c.m, c.queued = nil, nil
	}
	return batch, w.mu.queue.Len() > 0
}

// receive delivers answers until the stream breaks.
func (w *writeStream) receive(g grpc.BidiStreamingClient[rangepb.WritesRequest, rangepb.WritesResponse]) error {
	for {
		in, err := g.Recv()
		if err != nil {
			return err
		}
		for _, a := range in.Answers {
			w.mu.Lock()
			c := w.mu.sent[a.GetNumber()]
			delete(w.mu.sent, a.GetNumber())
			w.mu.Unlock()
			switch {
			case c == nil:
				return errors.New("remote: an answer to no write")
			case a.GetMalformed() != "":
				c.finish(nil, status.Error(codes.InvalidArgument, a.GetMalformed()), false)
			default:
				c.finish(a.GetAnswer(), nil, false)
			}
		}
	}
}

// end fails all writes: the stream is broken, or did not open.
func (w *writeStream) end(err error) {
	w.mu.Lock()
	sent := w.mu.sent
	var unsent []func(*rangepb.WriteResponse, error)
	for w.mu.queue.Len() > 0 {
		c := w.mu.queue.Remove(w.mu.queue.Front()).(*streamWrite)
		unsent = append(unsent, c.done)
		c.m, c.queued, c.done = nil, nil, nil
	}
	w.mu.sent, w.mu.running = make(map[uint64]*streamWrite), false
	w.mu.Unlock()
	for _, c := range sent { // in any order: each has its own caller
		c.finish(nil, err, false)
	}
	for _, done := range unsent {
		done(nil, errors.Join(ErrNotSent, err))
	}
}

// queued counts the writes that have not left.
func (w *writeStream) queued() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mu.queue.Len()
}
