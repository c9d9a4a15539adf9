package remote

import (
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/internal/stages"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
)

// WriteResult is the answer to a write before it is encoded, which a worker should not do.
type WriteResult struct {
	number, rangeID uint64
	res             *mvcc.Result
	a               rangepb.WriteAnswer
	malformed       string
	timing          *stages.Stopwatch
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

// maxAnswersBytes is the size at which a message with answers is closed.
const maxAnswersBytes = 1 << 20

// sendAnswers sends a batch of answers to writes. Each tells whether this node is short of CPU.
func (s *Server) sendAnswers(g grpc.BidiStreamingServer[rangepb.WritesRequest, rangepb.WritesResponse], list []WriteResult) error {
	var (
		answers []*rangepb.NumberedAnswer
		size    int
	)
	window := uint32(s.cfg.Pacer.SendersWindow().Microseconds())
	for i := range list {
		m := list[i].Encode()
		if m.Answer != nil {
			m.Answer.WindowMicros = window
		}
		answers = append(answers, m)
		if size += len(m.Answer.GetResult()); size >= maxAnswersBytes || i == len(list)-1 {
			if err := g.Send(&rangepb.WritesResponse{Answers: answers}); err != nil {
				return err
			}
			answers, size = nil, 0
		}
	}
	s.writeActivity.Add(1)
	return nil
}

// WriteActivity grows whenever forwarded writes arrive or their answers leave.
func (s *Server) WriteActivity() uint64 { return s.writeActivity.Load() }

// Pending counts the forwarded requests that have no answer yet.
func (s *Server) Pending() int64 { return s.pending.Load() }

// Writes gives writes to the leaders of ranges. One that is not understood is answered so
// and disturbs no other. That the stream ends withdraws none.
func (s *Server) Writes(g grpc.BidiStreamingServer[rangepb.WritesRequest, rangepb.WritesResponse]) error {
	q, stop := startOutbox(g.Context(), s.cfg.Pacer, func(list []WriteResult) error { return s.sendAnswers(g, list) })
	defer stop()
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
	rangeID, timing := m.GetRangeId(), stages.NewStopwatch(s.cfg.Clock)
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
