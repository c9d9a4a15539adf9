package remote

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// writes are those that one node is asked for. They share a stream: a call of its own for
// each costs several times the write. What comes while the stream is busy leaves as one
// message.
//
// The stream is opened by the first write. When it breaks, the writes that were sent have
// an unknown fate, the others go to the next node, and the next write opens another.
type writes struct {
	r    *Ranges
	node uint64
	wake chan struct{} // of one element

	mu struct {
		sync.Mutex
		running bool
		last    uint64 // number given
		waiting []*sentWrite
		sent    map[uint64]*sentWrite
	}
}

// sentWrite is a write that waits for its answer.
type sentWrite struct {
	m    *rangepb.WriteRequest
	size int
	call leaderCall
	// answer is called once and does not block. An error that is errNotSent proves that the
	// message did not leave this node.
	answer func(writeReply)
}

type writeReply struct {
	out *rangepb.WriteResponse
	err error
}

const (
	// maxSharedWrite is the size above which a write has a call of its own: others would
	// wait behind it.
	maxSharedWrite = 256 << 10
	// maxWritesBytes is what one message of the stream has, but for its last write.
	maxWritesBytes = 1 << 20
)

// writesTo returns the writes to a node.
func (r *Ranges) writesTo(node uint64) *writes {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := r.mu.writes[node]
	if w == nil {
		w = &writes{r: r, node: node, wake: make(chan struct{}, 1)}
		w.mu.sent = make(map[uint64]*sentWrite)
		r.mu.writes[node] = w
	}
	return w
}

// ask asks for a write.
func (w *writes) ask(m *rangepb.WriteRequest, size int, answer func(writeReply)) {
	c := &sentWrite{m: m, size: size, call: leaderCall{rangeID: m.RangeId, node: w.node, began: time.Now()}, answer: answer}
	w.mu.Lock()
	w.mu.waiting = append(w.mu.waiting, c)
	begins := !w.mu.running
	w.mu.running = true
	w.mu.Unlock()
	if begins {
		if !w.r.spawn(w.run) {
			w.end(errClosed)
		}
		return
	}
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// write is ask for who waits.
func (w *writes) write(m *rangepb.WriteRequest, size int) (*rangepb.WriteResponse, error) {
	answered := make(chan writeReply, 1)
	w.ask(m, size, func(a writeReply) { answered <- a })
	a := <-answered
	return a.out, a.err
}

// expire is a tick for all writes, and answers those that are given up.
func (w *writes) expire() {
	var answers []func()
	w.mu.Lock()
	w.mu.waiting = slices.DeleteFunc(w.mu.waiting, func(c *sentWrite) bool {
		err := c.call.tick(w.r)
		if err != nil {
			answers = append(answers, func() { c.answer(writeReply{err: errors.Join(errNotSent, err)}) })
		}
		return err != nil
	})
	for n, c := range w.mu.sent { // in any order: each has a caller of its own
		if c == nil {
			continue
		}
		if err := c.call.tick(w.r); err != nil {
			w.mu.sent[n] = nil // its answer may come
			answers = append(answers, func() { c.answer(writeReply{err: err}) })
		}
	}
	w.mu.Unlock()
	for _, answer := range answers {
		answer()
	}
}

// expireEvery expires writes until ctx ends.
func (w *writes) expireEvery(ctx context.Context, pause time.Duration) {
	t := time.NewTicker(pause)
	defer t.Stop()
	for {
		select {
		case <-t.C:
			w.expire()
		case <-ctx.Done():
			return
		}
	}
}

// run opens a stream and sends what comes until it breaks.
func (w *writes) run() {
	ctx, cancel := context.WithCancel(w.r.ctx)
	var helpers sync.WaitGroup
	defer helpers.Wait()
	defer cancel()
	helpers.Go(func() { w.expireEvery(ctx, w.r.cfg.ReplacedAfter/replacedTicks) })
	conn, err := w.r.cfg.Conn(w.node)
	var g grpc.BidiStreamingClient[rangepb.WritesRequest, rangepb.WritesResponse]
	if err == nil {
		g, err = rangepb.NewRangesClient(conn).Writes(ctx)
	}
	if err != nil {
		w.end(err)
		return
	}
	broken := make(chan error, 1)
	helpers.Go(func() { broken <- w.receive(g) })
	for {
		batch := w.take()
		if len(batch) > 0 {
			if g.Send(&rangepb.WritesRequest{Writes: batch}) == nil {
				continue
			}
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

// take returns the next writes to be sent, which count as sent from here.
func (w *writes) take() (batch []*rangepb.NumberedWrite) {
	w.mu.Lock()
	defer w.mu.Unlock()
	n, size := 0, 0
	for n < len(w.mu.waiting) && size < maxWritesBytes {
		c := w.mu.waiting[n]
		w.mu.last++
		w.mu.sent[w.mu.last] = c
		batch = append(batch, &rangepb.NumberedWrite{Number: w.mu.last, Write: c.m})
		size += c.size
		n++
	}
	if n == len(w.mu.waiting) {
		w.mu.waiting = nil
	} else {
		w.mu.waiting = w.mu.waiting[n:]
	}
	return batch
}

// receive gives the answers to who waits until the stream breaks.
func (w *writes) receive(g grpc.BidiStreamingClient[rangepb.WritesRequest, rangepb.WritesResponse]) error {
	for {
		in, err := g.Recv()
		if err != nil {
			return err
		}
		for _, a := range in.Answers {
			w.mu.Lock()
			c, asked := w.mu.sent[a.GetNumber()]
			delete(w.mu.sent, a.GetNumber())
			w.mu.Unlock()
			switch {
			case !asked:
				return errors.New("remote: an answer to no write")
			case c == nil: // nobody waits any more
			case a.GetMalformed() != "":
				c.answer(writeReply{err: status.Error(codes.InvalidArgument, a.GetMalformed())})
			default:
				c.answer(writeReply{out: a.GetAnswer()})
			}
		}
	}
}

// end answers everything: the stream is broken, or there was none.
func (w *writes) end(err error) {
	w.mu.Lock()
	waiting, sent := w.mu.waiting, w.mu.sent
	w.mu.waiting, w.mu.sent, w.mu.running = nil, make(map[uint64]*sentWrite), false
	w.mu.Unlock()
	for _, c := range sent { // in any order: each has a caller of its own
		if c != nil {
			c.answer(writeReply{err: err})
		}
	}
	for _, c := range waiting {
		c.answer(writeReply{err: errors.Join(errNotSent, err)})
	}
}
