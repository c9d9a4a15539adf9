package remote

import (
	"errors"
	"slices"
	"sync"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// cancellation cancels whichever attempt of a request is in flight. It copes with attempts that
// end, and start their successor, before the call that began them has returned.
type cancellation struct {
	mu        sync.Mutex
	cancelled bool
	attempt   int
	current   func()
}

// set registers how to cancel an attempt. Attempts are numbered in ascending order.
func (c *cancellation) set(attempt int, cancel func()) {
	c.mu.Lock()
	if attempt < c.attempt {
		c.mu.Unlock()
		return
	}
	c.attempt, c.current = attempt, cancel
	cancelled := c.cancelled
	c.mu.Unlock()
	if cancelled {
		cancel()
	}
}

func (c *cancellation) cancel() {
	c.mu.Lock()
	cancel := c.current
	c.cancelled, c.current = true, nil
	c.mu.Unlock()
	if cancel != nil {
		cancel()
	}
}

func (c *cancellation) isCancelled() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.cancelled
}

var errWithdrawn = errors.New("remote: the caller has left")

// leaderSearch takes a request to the leader of a range. It asks one node at a time, and goes on
// only after an error that proves that nothing was done. After cancel it asks no further node.
type leaderSearch struct {
	cancellation
	r       *Ranges
	rangeID uint64
	// send asks one node, and calls answered with the error of its answer.
	send func(to endpoint) (withdraw func())
	// done gets the last node's error, or the reason why no node took the request.
	done func(error)

	// node is being asked, and tried have refused. Of these, damaged have a corrupt replica.
	node    uint64
	tried   []uint64
	damaged []uint64
	refusal error
	// unsure: the last leader was passed over, and no other is known.
	unsure bool
}

func (s *leaderSearch) start() {
	if s.r.followed(s.rangeID) == 0 {
		k := s.r.knownOf(s.rangeID)
		s.unsure = k.leader == 0 && len(k.slow) > 0
	}
	if node := s.r.leader(s.rangeID); node != 0 {
		s.ask(node)
		return
	}
	s.done(gone(s.rangeID))
}

func (s *leaderSearch) ask(node uint64) {
	switch {
	case s.isCancelled():
		s.done(failed(rangepb.Dropped, s.rangeID, errWithdrawn))
	case s.r.ctx.Err() != nil:
		s.done(failed(rangepb.Dropped, s.rangeID, errClosed))
	default:
		attempt := len(s.tried)
		s.node = node
		s.set(attempt, s.send(s.r.endpoint(node)))
	}
}

// answered takes the answer of the node that was asked.
func (s *leaderSearch) answered(err error) {
	if err == nil || !errors.Is(err, ErrNotSent) && !notLeader(err) {
		if (len(s.tried) > 0 || s.unsure) && !isKind(err, rangepb.Stale) && !isKind(err, rangepb.Dropped) && !isKind(err, rangepb.Unknown) {
			s.r.learnLeader(s.rangeID, s.node)
		}
		s.done(err)
		return
	}
	s.tried = append(s.tried, s.node)
	nodes := s.r.nodes(s.rangeID, true)
	var re *rangepb.Error
	switch {
	case errors.Is(err, ErrNotSent):
		s.refusal = failed(rangepb.NotLeader, s.rangeID, err)
	case isDamaged(err):
		// While the other voters are a quorum, they have a leader or will elect one.
		s.damaged = append(s.damaged, s.node)
		if !s.r.cfg.Descriptor(s.rangeID).IsQuorum(func(r *rangepb.Replica) bool { return !slices.Contains(s.damaged, r.NodeId) }) {
			s.done(failed(rangepb.Corrupt, s.rangeID, err))
			return
		}
		s.refusal = failed(rangepb.NotLeader, s.rangeID, err)
		s.r.learnLeader(s.rangeID, 0)
	case hasNoData(err):
		if s.refusal == nil {
			s.refusal = err
		}
	case errors.As(err, &re):
		s.refusal = err
		s.r.learnLeader(s.rangeID, 0)
		if hint := s.r.nodeOf(s.rangeID, re.Leader); hint != 0 {
			nodes = slices.Insert(nodes, 0, hint)
		}
	}
	if i := slices.IndexFunc(nodes, func(id uint64) bool { return !slices.Contains(s.tried, id) }); i >= 0 {
		s.ask(nodes[i])
		return
	}
	s.done(s.refusal)
}

// notLeader reports whether a node has said that it does not lead a range, or cannot: another
// does, or will.
func notLeader(err error) bool {
	return isKind(err, rangepb.NotLeader) || isDamaged(err) || hasNoData(err)
}

func isKind(err error, kind rangepb.ErrorKind) bool { return rangepb.KindOf(err) == kind }

// replicaSearch takes a read to any replica on another node that can answer it.
type replicaSearch struct {
	rangeID       uint64
	nodes         []uint64
	last, damaged error
}

func (r *Ranges) searchReplicas(rangeID uint64) replicaSearch {
	nodes := slices.DeleteFunc(r.nodes(rangeID, false), func(id uint64) bool { return id == r.cfg.NodeID })
	return replicaSearch{rangeID: rangeID, nodes: nodes}
}

// next returns the node to ask, or 0 if none is left.
func (s *replicaSearch) next() (node uint64) {
	if len(s.nodes) > 0 {
		node, s.nodes = s.nodes[0], s.nodes[1:]
	}
	return node
}

// refused takes the error of the node that was asked. A range that was split is stale for all.
func (s *replicaSearch) refused(err error) {
	if isDamaged(err) {
		s.damaged = err
		return
	}
	if s.last = err; !another(err) {
		s.nodes = nil
	}
}

// err returns why no replica has answered.
func (s *replicaSearch) err() error {
	switch {
	case s.last == nil && s.damaged != nil:
		return failed(rangepb.Corrupt, s.rangeID, s.damaged)
	case s.last == nil:
		return gone(s.rangeID)
	case rangepb.KindOf(s.last) != 0 || !isStatus(s.last):
		return s.last
	}
	return failed(rangepb.Unresolved, s.rangeID, s.last)
}
