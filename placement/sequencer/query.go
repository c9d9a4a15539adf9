package sequencer

import (
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// query answers with R and m of the ranges (R5).
func (s *Sequencer) query(n *node, q *placementpb.Query) {
	if !s.authentication.permits(q.Permit) {
		s.speech.tell(n, &placementpb.FromSequencer_Query{Query: &placementpb.QueryAnswer{Id: q.Id, Refused: true, Reason: placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT}})
		return
	}
	a := new(struct { // one allocation
		body   placementpb.FromSequencer_Query
		answer placementpb.QueryAnswer
		marks  [1]int64
	})
	marks := slices.Grow(a.marks[:0], len(q.Ranges))[:len(q.Ranges)]
	if reason := s.directory.marks(q.Ranges, marks); reason != 0 {
		refused := &placementpb.QueryAnswer{Id: q.Id, Refused: true, Reason: reason}
		if reason == placementpb.RefusalReason_REFUSAL_REASON_STALE_EPOCH {
			refused.Descriptors = s.directory.newer(q.Ranges)
		}
		// The descriptors may rest on an entry that is not committed (I6).
		s.speech.refuse(n, &placementpb.FromSequencer_Query{Query: refused}, s.directory.barrier)
		return
	}
	s.changes.oweRevision(n)
	missing, barrier := s.leasing.missing(q.Leases)
	a.answer = placementpb.QueryAnswer{
		Id: q.Id, Revision: s.bound.revision(), Compacted: s.committed.Compacted, Marks: marks, Missing: missing,
	}
	a.body.Query = &a.answer
	s.speech.answerQuickly(n, &a.body, barrier)
}

// QueryNow answers a query at once, without messages, or says that it cannot:
// S does not serve, must confirm a round, does not know the session, or refuses
// the query. Then the caller sends it with Receive. marks has the length of
// ranges and is filled in.
func (s *Sequencer) QueryNow(nodeID, session, permit uint64, ranges []*placementpb.RangeEpoch, marks []int64) (revision, compacted int64, ok bool) {
	if s.phase != serving || !s.speech.rounds.sole {
		return 0, 0, false
	}
	if n := s.sessions.get(nodeID); n == nil || !n.in(session) {
		return 0, 0, false
	}
	if !s.authentication.permits(permit) || s.directory.marks(ranges, marks) != 0 {
		return 0, 0, false
	}
	return s.bound.revision(), s.committed.Compacted, true
}
