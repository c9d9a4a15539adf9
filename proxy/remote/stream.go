package remote

import (
	"container/list"
	"context"
	"errors"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
)

// callStream carries all calls of one kind to one node on one gRPC stream, because a gRPC call for each costs
// several times its work. Calls that queue up while the stream is busy leave as one message.
//
// The first call opens the stream. When it breaks, the fate of the sent calls is unknown, the
// queued ones fail with ErrNotSent, and the next call opens another.
type callStream[In, Out any] struct {
	peer   *grpcPeer
	method string
	// pack returns the message that carries some calls, which it numbers from first on.
	pack func(first uint64, batch []*In) proto.Message
	// receive delivers answers until the stream breaks.
	receive func(grpc.ClientStream) error
	wake    chan struct{} // of one element

	mu struct {
		sync.Mutex
		running bool
		last    uint64    // the highest number given
		queue   list.List // of *streamCall
		sent    map[uint64]*streamCall[In, Out]
	}
}

// numberedAnswer is an answer on a stream. It has no result if the call was malformed.
type numberedAnswer[Out any] interface {
	GetNumber() uint64
	GetAnswer() *Out
	GetMalformed() string
}

// streamCall is a call that waits for its answer. Its mutable fields are guarded by callStream.mu.
type streamCall[In, Out any] struct {
	stream *callStream[In, Out]
	size   int
	// m and queued are nil once the call has left the queue, and done once it is answered.
	m      *In
	queued *list.Element
	done   func(*Out, error)
}

// maxBatchBytes bounds a message of the stream. A larger call travels alone.
const maxBatchBytes = 1 << 20

// newCallStream returns the stream of a gRPC method. answersOf unpacks one of its responses.
func newCallStream[In, Out, Response any, Answer numberedAnswer[Out]](
	p *grpcPeer, method string, pack func(uint64, []*In) proto.Message, answersOf func(*Response) []Answer,
) *callStream[In, Out] {
	s := &callStream[In, Out]{peer: p, method: method, pack: pack, wake: make(chan struct{}, 1)}
	s.mu.sent = make(map[uint64]*streamCall[In, Out])
	s.receive = func(g grpc.ClientStream) (err error) {
		for err == nil {
			response := new(Response)
			err = g.RecvMsg(response)
			for answers := answersOf(response); err == nil && len(answers) > 0; answers = answers[1:] {
				err = s.deliver(answers[0])
			}
		}
		return err
	}
	return s
}

// add queues a call that takes at most size bytes in a batch.
func (s *callStream[In, Out]) add(m *In, size int, done func(*Out, error)) *streamCall[In, Out] {
	c := &streamCall[In, Out]{stream: s, m: m, size: size, done: done}
	s.mu.Lock()
	c.queued = s.mu.queue.PushBack(c)
	first, running := s.mu.queue.Len() == 1, s.mu.running
	s.mu.running = true
	s.mu.Unlock()
	if running && first {
		background.Wake(s.wake)
	}
	if !running && !s.peer.spawn(s.run) {
		s.end(errClosed)
	}
	return c
}

// Withdraw implements PendingWrite.
func (c *streamCall[In, Out]) Withdraw() { c.finish(nil, context.Canceled, true) }

// Cancel implements PendingWrite.
func (c *streamCall[In, Out]) Cancel() { c.finish(nil, context.Canceled, false) }

// finish answers the call, unless it is answered already.
func (c *streamCall[In, Out]) finish(out *Out, err error, onlyIfQueued bool) {
	s := c.stream
	s.mu.Lock()
	done := c.done
	if done == nil || onlyIfQueued && c.queued == nil {
		s.mu.Unlock()
		return
	}
	if c.queued != nil {
		s.mu.queue.Remove(c.queued)
		err = errors.Join(ErrNotSent, err)
	}
	c.m, c.queued, c.done = nil, nil, nil
	s.mu.Unlock()
	done(out, err)
}

// run opens a stream and sends the queue until the stream breaks.
func (s *callStream[In, Out]) run() {
	ctx, cancel := context.WithCancel(s.peer.ctx)
	defer cancel()
	conn, err := s.peer.conn()
	var g grpc.ClientStream
	if err == nil {
		g, err = conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, s.method)
	}
	if err != nil {
		s.end(err)
		return
	}
	broken := make(chan error, 1)
	go func() { broken <- s.receive(g) }()
	loop := s.peer.pacer.NewLoop()
	for {
		loop.AwaitTurn()
		if s.sendQueue(g) != nil {
			cancel() // the receiver knows why, if there is a reason
			s.end(<-broken)
			return
		}
		select {
		case <-s.wake:
		case err := <-broken:
			s.end(err)
			return
		}
	}
}

// sendQueue sends what is queued, in as many messages as its size needs.
func (s *callStream[In, Out]) sendQueue(g grpc.ClientStream) error {
	for {
		first, batch, more := s.take()
		if len(batch) == 0 {
			return nil
		}
		if err := g.SendMsg(s.pack(first, batch)); err != nil || !more {
			return err
		}
	}
}

// take returns the next batch with its first number, and whether it has left any call behind.
// The batch counts as sent from here on.
func (s *callStream[In, Out]) take() (first uint64, batch []*In, more bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	first = s.mu.last + 1
	for size := 0; s.mu.queue.Len() > 0; {
		c := s.mu.queue.Front().Value.(*streamCall[In, Out])
		if size += c.size; size > maxBatchBytes && len(batch) > 0 {
			break
		}
		s.mu.queue.Remove(c.queued)
		s.mu.last++
		s.mu.sent[s.mu.last] = c
		batch = append(batch, c.m)
		c.m, c.queued = nil, nil
	}
	return first, batch, s.mu.queue.Len() > 0
}

func (s *callStream[In, Out]) deliver(a numberedAnswer[Out]) error {
	s.mu.Lock()
	c := s.mu.sent[a.GetNumber()]
	delete(s.mu.sent, a.GetNumber())
	s.mu.Unlock()
	switch {
	case c == nil:
		return errors.New("remote: an answer to no call")
	case a.GetMalformed() != "":
		c.finish(nil, status.Error(codes.InvalidArgument, a.GetMalformed()), false)
	default:
		c.finish(a.GetAnswer(), nil, false)
	}
	return nil
}

// end fails all calls: the stream is broken, or did not open.
func (s *callStream[In, Out]) end(err error) {
	s.mu.Lock()
	sent := s.mu.sent
	var unsent []func(*Out, error)
	for s.mu.queue.Len() > 0 {
		c := s.mu.queue.Remove(s.mu.queue.Front()).(*streamCall[In, Out])
		unsent = append(unsent, c.done)
		c.m, c.queued, c.done = nil, nil, nil
	}
	s.mu.sent, s.mu.running = make(map[uint64]*streamCall[In, Out]), false
	s.mu.Unlock()
	for _, c := range sent { // in any order: each has its own caller
		c.finish(nil, err, false)
	}
	for _, done := range unsent {
		done(nil, errors.Join(ErrNotSent, err))
	}
}

// queued counts the calls that have not left.
func (s *callStream[In, Out]) queued() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.queue.Len()
}
