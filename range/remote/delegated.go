package remote

import (
	"github.com/hawser-kv/hawser/internal/stages"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
)

// Delegated runs whole requests for other nodes: router.Delegated. No method blocks.
type Delegated interface {
	Run(req *mvcc.Request, at *rangepb.ReadPoint, done func(*mvcc.Result, rangepb.WriteAnswer))
	AnswerNoEffect(req *mvcc.Request, done func(*mvcc.Result, rangepb.WriteAnswer))
	Revoke(permit uint64, lease int64, timing *stages.Stopwatch, done func(rangepb.WriteAnswer))
}

// AcceptDelegation makes the server take delegated requests. It must be called before the server
// serves.
func (s *Server) AcceptDelegation(d Delegated) { s.delegated = d }

// checkWrite is check for a write. A revoke has no range.
func (s *Server) checkWrite(m *rangepb.WriteRequest) error {
	if _, revoke := m.GetRequest().(*rangepb.WriteRequest_RevokeLease); revoke && m.GetClusterId() == s.cfg.ClusterID {
		return nil
	}
	return s.check(m.GetClusterId(), m.GetRangeId())
}

// submit gives a write to its range's leader, or a delegated request to the router. It either
// returns why the message is malformed, or calls done once.
func (s *Server) submit(m *rangepb.WriteRequest, timing *stages.Stopwatch, done func(*mvcc.Result, rangepb.WriteAnswer)) error {
	timing.Enter(stages.StageQueue)
	decode := rangewire.WriteOf
	if m.GetDelegated() {
		switch b := m.GetRequest().(type) {
		case *rangepb.WriteRequest_RevokeLease:
			s.delegated.Revoke(m.GetPermit(), b.RevokeLease, timing, func(a rangepb.WriteAnswer) { done(nil, a) })
			return nil
		case *rangepb.WriteRequest_Range:
			decode = rangewire.GetOf
		}
	}
	req, err := decode(m)
	if err != nil {
		return err
	}
	req.Stages = timing
	switch {
	case m.GetDelegated():
		s.delegated.Run(req, m.GetPoint(), done)
	case m.GetAnswerNoEffect():
		s.cfg.Ranges.Write(m.GetRangeId(), m.GetEpoch(), req, func(res *mvcc.Result, a rangepb.WriteAnswer) {
			if a.NoEffect && a.Err == nil {
				s.delegated.AnswerNoEffect(req, done)
			} else {
				done(res, a)
			}
		})
	default:
		s.cfg.Ranges.Write(m.GetRangeId(), m.GetEpoch(), req, done)
	}
	return nil
}
