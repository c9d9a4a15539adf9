package remote

import (
	"context"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/internal/capacity/batching"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
	"github.com/hawser-kv/hawser/stages"
)

// WriteResult is the answer to a write before it is encoded, which a worker should not do.
type WriteResult struct {
	number, rangeID uint64
	res             *mvcc.Result
	a               rangepb.WriteAnswer
	malformed       string
	timing          *stages.Record
}

// Encode returns the answer as a message.
func (x *WriteResult) Encode() *rangepb.NumberedAnswer {
	both := new(struct {
		numbered rangepb.NumberedAnswer
		answer   rangepb.WriteResponse
	})
	m := &both.numbered
	m.Number, m.Malformed = x.number, x.malformed
	if x.malformed == "" {
		m.Answer, both.answer.Stages = &both.answer, x.timing.Report()
		if err := rangewire.AppendAnswer(m.Answer, x.res, x.a, x.rangeID); err != nil {
			m.Malformed = "answer of a write: " + err.Error()
		}
	}
	return m
}

// answers are those of one stream of writes that wait to be sent.
type answers struct {
	wake chan struct{} // of one element
	// activity is the server's.
	activity *atomic.Uint64
	mu       sync.Mutex
	list     []WriteResult
}

// add takes an answer. It does not block.
func (q *answers) add(a WriteResult) {
	q.mu.Lock()
	q.list = append(q.list, a)
	first := len(q.list) == 1
	q.mu.Unlock()
	if first {
		select {
		case q.wake <- struct{}{}:
		default:
		}
	}
}

func (q *answers) take() []WriteResult {
	q.mu.Lock()
	defer q.mu.Unlock()
	list := q.list
	q.list = nil
	return list
}

// maxAnswersBytes is the size at which a message with answers is closed.
const maxAnswersBytes = 1 << 20

// send sends answers, a batch in each turn of the loop, until ctx ends or the stream takes no more.
func (q *answers) send(ctx context.Context, loop *batching.Loop, g grpc.BidiStreamingServer[rangepb.WritesRequest, rangepb.WritesResponse]) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-q.wake:
		}
		loop.AwaitTurn()
		out, size := &rangepb.WritesResponse{}, 0
		for _, x := range q.take() {
			m := x.Encode()
			out.Answers = append(out.Answers, m)
			if size += len(m.Answer.GetResult()); size >= maxAnswersBytes {
				if g.Send(out) != nil {
					return // Recv ends, too
				}
				out, size = &rangepb.WritesResponse{}, 0
			}
		}
		if len(out.Answers) > 0 && g.Send(out) != nil {
			return
		}
		q.activity.Add(1)
	}
}

// WriteActivity grows whenever forwarded writes arrive or their answers leave.
func (s *Server) WriteActivity() uint64 { return s.writeActivity.Load() }

// Pending counts the forwarded requests that have no answer yet.
func (s *Server) Pending() int64 { return s.pending.Load() }

// Writes gives writes to the leaders of ranges. One that is not understood is answered so
// and disturbs no other. That the stream ends withdraws none.
func (s *Server) Writes(g grpc.BidiStreamingServer[rangepb.WritesRequest, rangepb.WritesResponse]) error {
	q := &answers{wake: make(chan struct{}, 1), activity: &s.writeActivity}
	ctx, cancel := context.WithCancel(g.Context())
	var sending sync.WaitGroup
	sending.Go(func() { q.send(ctx, s.cfg.Pacer.NewLoop(), g) })
	defer sending.Wait()
	defer cancel()
	add := q.add // bound once
	for {
		in, err := g.Recv()
		if err != nil {
			return err
		}
		s.writeActivity.Add(1)
		for _, w := range in.Writes {
			if err := s.StartWrite(w.GetNumber(), w.GetWrite(), add); err != nil {
				return err
			}
		}
	}
}

// StartWrite gives a write to the leader of its range. It either returns an error, which ends the
// sender's stream, or calls done once.
func (s *Server) StartWrite(number uint64, m *rangepb.WriteRequest, done func(WriteResult)) error {
	if err := s.checkWrite(m); err != nil {
		return err
	}
	rangeID, timing := m.GetRangeId(), stages.New(s.cfg.Clock)
	s.pending.Add(1)
	if err := s.submit(m, timing, func(res *mvcc.Result, a rangepb.WriteAnswer) {
		timing.Leave()
		s.pending.Add(-1)
		done(WriteResult{number: number, rangeID: rangeID, timing: timing, res: res, a: a})
	}); err != nil {
		s.pending.Add(-1)
		done(WriteResult{number: number, malformed: err.Error()})
	}
	return nil
}
