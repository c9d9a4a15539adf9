package remote

import (
	"context"
	"sync"
	"time"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
	"github.com/hawser-kv/hawser/range/snapshot"
)

const (
	// Latches travel with control messages, so an answer has at most maxHeads heads with maxHeadKeyBytes of keys.
	maxHeads, maxHeadKeyBytes = 16, 2 << 10
	// headsTime bounds the reads for one batch of answers, so that a cold disk does not hold up the stream.
	// The coordinators of the remaining ones read for themselves.
	headsTime = 10 * time.Millisecond
)

// AddHeads adds the heads to the answer of a latch that wants them and has only a few single keys (R7).
// It reads from the engine, so a worker must not call it. After an error the answer has none.
func (s *Server) AddHeads(m *rangepb.LatchRequest, out *rangepb.LatchResponse) {
	if !m.GetWantHeads() || out.GetFailure() != nil {
		return
	}
	keys, cover, ok := singleKeys(m.GetSpans())
	if !ok {
		return
	}
	pieces := []rangepb.Piece{{RangeID: m.GetRangeId(), Epoch: m.GetEpoch(), Start: cover.Start, End: cover.End, Resolve: out.GetResolved()}}
	view, err := s.cfg.Ranges.View(newest, pieces)
	if err != nil {
		return
	}
	defer view.Close() //nolint:errcheck // nothing was written
	if heads, err := readHeads(view, keys); err == nil && s.cfg.Ranges.Check(pieces) == nil {
		out.Heads = heads
	}
}

// singleKeys returns the keys of a latch and a span that covers them, unless they are too many or not all single.
func singleKeys(spans []*rangepb.LatchSpan) (keys [][]byte, cover rangepb.Span, ok bool) {
	if len(spans) == 0 || len(spans) > maxHeads {
		return nil, cover, false
	}
	size := 0
	for i, s := range spans {
		span := rangepb.Span{Start: s.GetSpan().GetStart(), End: s.GetSpan().GetEnd()}
		if size += len(span.Start); size > maxHeadKeyBytes || !mvcc.IsOneKey(span.Start, span.End) {
			return nil, cover, false
		}
		if i == 0 {
			cover = span
		}
		cover = snapshot.Hull(cover, span)
		keys = append(keys, span.Start)
	}
	return keys, cover, true
}

func readHeads(view mvcc.View, keys [][]byte) ([][]byte, error) {
	heads := make([][]byte, len(keys))
	for i, key := range keys {
		kv, err := view.Get(key)
		if err != nil {
			return nil, err
		}
		if kv != nil {
			heads[i] = rangewire.AppendRow(nil, kv, true)
		}
	}
	return heads, nil
}

// latchStream is the server's side of one stream of latches.
type latchStream struct {
	server *Server
	ready  *outbox[*rangepb.NumberedLatchAnswer]

	mu sync.Mutex
	// unsent has the latch requests whose answers have not left, by number.
	unsent map[uint64]*rangepb.LatchRequest
}

// Latches takes and releases latches for another server. When the stream ends, it releases those whose
// answers have not left. A commit may name any other (R7).
func (s *Server) Latches(g rangepb.Latching_LatchesServer) error {
	l := &latchStream{server: s, unsent: map[uint64]*rangepb.LatchRequest{}}
	var stop func()
	l.ready, stop = startOutbox(g.Context(), s.cfg.Pacer, func(answers []*rangepb.NumberedLatchAnswer) error { return l.send(g, answers) })
	err := l.receive(g)
	stop()
	for _, m := range l.unsent { // in any order: each has its own owner or range
		s.AbandonLatch(m)
	}
	return err
}

func (l *latchStream) receive(g rangepb.Latching_LatchesServer) error {
	for {
		in, err := g.Recv()
		if err != nil {
			return err
		}
		for _, r := range in.Latches {
			l.server.pending.Add(1)
			if err := l.start(r); err != nil {
				l.answer(&rangepb.NumberedLatchAnswer{Number: r.GetNumber(), Malformed: err.Error()})
			}
		}
	}
}

// start carries out one request. It either returns why that is malformed, or has it answered.
func (l *latchStream) start(r *rangepb.NumberedLatch) error {
	m, number := r.GetLatch(), r.GetNumber()
	if r.GetRelease() {
		release := &rangepb.UnlatchRequest{ClusterId: m.GetClusterId(), RangeId: m.GetRangeId(), Owner: m.GetOwner()}
		if _, err := l.server.Unlatch(context.Background(), release); err != nil {
			return err
		}
		l.answer(&rangepb.NumberedLatchAnswer{Number: number})
		return nil
	}
	l.mu.Lock()
	l.unsent[number] = m
	l.mu.Unlock()
	err := l.server.StartLatch(m, func(out *rangepb.LatchResponse) {
		l.answer(&rangepb.NumberedLatchAnswer{Number: number, Answer: out})
	})
	if err != nil {
		l.forget(number)
	}
	return err
}

// answer queues an answer. It does not block.
func (l *latchStream) answer(a *rangepb.NumberedLatchAnswer) {
	l.server.pending.Add(-1)
	l.ready.add(a)
}

// forget returns the request with a number, if it took a latch. The end of the stream no longer releases that.
func (l *latchStream) forget(number uint64) *rangepb.LatchRequest {
	l.mu.Lock()
	defer l.mu.Unlock()
	m := l.unsent[number]
	delete(l.unsent, number)
	return m
}

// send sends a batch of answers, with the heads that there is time for.
func (l *latchStream) send(g rangepb.Latching_LatchesServer, answers []*rangepb.NumberedLatchAnswer) error {
	began := time.Now()
	for _, a := range answers {
		if m := l.forget(a.Number); m != nil && time.Since(began) < headsTime {
			l.server.AddHeads(m, a.Answer)
		}
	}
	return g.Send(&rangepb.LatchesResponse{Answers: answers})
}
