package remote

import (
	"slices"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
)

// Write gives a write to the leader of a range. After withdraw, a write that has not left this
// node fails and is never sent, and one that a node refuses goes to no other.
func (r *Ranges) Write(rangeID, epoch uint64, req *mvcc.Request, done func(*mvcc.Result, rangepb.WriteAnswer)) (withdraw func()) {
	if r.only(rangeID) {
		return localEndpoint{&r.cfg}.write(rangeID, epoch, req, done)
	}
	w := &struct {
		leaderSearch
		res *mvcc.Result
		a   rangepb.WriteAnswer
	}{}
	w.r, w.rangeID = r, rangeID
	w.send = func(to endpoint) func() {
		return to.write(rangeID, epoch, req, func(res *mvcc.Result, a rangepb.WriteAnswer) {
			w.res, w.a = res, a
			w.answered(a.Err)
		})
	}
	w.done = func(err error) {
		w.a.Err = err
		done(w.res, w.a)
	}
	w.start()
	return w.cancel
}

// latchID names a latch that is asked for.
type latchID struct{ rangeID, node, session, number uint64 }

func latchOf(rangeID uint64, owner *placementpb.TxnID) latchID {
	return latchID{rangeID, owner.GetNodeId(), owner.GetSession(), owner.GetNumber()}
}

// Latch takes latches on the spans for the owner. Unlatch withdraws the request.
func (r *Ranges) Latch(rangeID, epoch uint64, owner *placementpb.TxnID, spans []mvcc.Access, done func(rangepb.LatchAnswer)) {
	if r.only(rangeID) {
		r.cfg.Local.Latch(rangeID, epoch, owner, spans, func(a rangepb.LatchAnswer) {
			if a.Err == nil { // The range may have other replicas by the time of the release.
				r.learnGiver(rangeID, r.endpoint(r.cfg.NodeID), a.Term)
			}
			done(a)
		})
		return
	}
	var answer rangepb.LatchAnswer
	id, s := latchOf(rangeID, owner), &leaderSearch{r: r, rangeID: rangeID}
	s.send = func(to endpoint) func() {
		return to.latch(rangeID, epoch, owner, spans, func(a rangepb.LatchAnswer) {
			answer = a
			if a.Err == nil {
				r.learnGiver(rangeID, to, a.Term)
			}
			s.answered(a.Err)
		})
	}
	s.done = func(err error) {
		r.mu.Lock()
		delete(r.mu.latching, id) // first, because the caller may unlatch at once
		r.mu.Unlock()
		if err != nil {
			answer = rangepb.LatchAnswer{Err: err}
		}
		done(answer)
	}
	r.mu.Lock()
	r.mu.latching[id] = s
	r.mu.Unlock()
	s.start()
}

// Unlatch gives the owner's latch back, or withdraws the request for it. If that request
// succeeds all the same, the caller unlatches again.
func (r *Ranges) Unlatch(rangeID uint64, owner *placementpb.TxnID) {
	r.mu.Lock()
	s := r.mu.latching[latchOf(rangeID, owner)]
	r.mu.Unlock()
	switch {
	case s != nil:
		s.cancel()
	case r.only(rangeID):
		r.cfg.Local.Unlatch(rangeID, owner)
	default:
		for _, holder := range r.latchHolders(rangeID) {
			holder.unlatch(rangeID, owner)
		}
	}
}

// learnGiver notes that the leader of a term has given this server a latch.
func (r *Ranges) learnGiver(rangeID uint64, giver endpoint, term uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if k := r.knownLocked(rangeID); term >= k.giverTerm {
		k.giver, k.giverTerm = giver, term
	}
}

// latchHolders returns the replicas that may hold a latch of this server. That is the giver with the highest term, because the
// latches of deposed leaders are void. If it has been forgotten, it may be any replica.
func (r *Ranges) latchHolders(rangeID uint64) (holders []endpoint) {
	if giver := r.knownOf(rangeID).giver; giver != nil {
		return []endpoint{giver}
	}
	for _, node := range r.nodes(rangeID, true) {
		holders = append(holders, r.endpoint(node))
	}
	return holders
}

// Await waits for the replica that reads of the range go to. One on another node may be cut off
// from its leader, so each has LostAfter; when none has resolved the revision by then the error
// is Unresolved, and the router asks again.
func (r *Ranges) Await(rangeID, epoch uint64, rev int64, done func(error)) {
	switch {
	case r.elsewhere.Load() > 0 && r.cfg.Descriptor(rangeID) == nil:
		done(gone(rangeID)) // merged away
	case r.IsHere(rangeID):
		r.cfg.Local.Await(rangeID, epoch, rev, done)
	case r.has(rangeID, epoch, rev):
		done(nil)
	default:
		s := r.searchReplicas(rangeID)
		r.awaitNext(&s, &rangepb.AwaitRequest{ClusterId: r.cfg.ClusterID, RangeId: rangeID, Epoch: epoch, Revision: rev}, done)
	}
}

func (r *Ranges) awaitNext(s *replicaSearch, m *rangepb.AwaitRequest, done func(error)) {
	node, out := s.next(), &rangepb.AwaitResponse{}
	if node == 0 {
		done(s.err())
		return
	}
	r.Call(node, rangepb.Ranges_Await_FullMethodName, m, out, r.cfg.LostAfter, func(err error) {
		if err != nil {
			err = failed(rangepb.Unresolved, m.RangeId, err)
		} else if err = rangewire.ErrorOf(out.GetFailure()); err == nil {
			r.learnResolved(m.RangeId, node, m.Epoch, m.Revision)
			done(nil)
			return
		}
		s.refused(err)
		r.awaitNext(s, m, done)
	})
}

// Nudge says that a reader waits too long for the range: all replicas hear of it, for the
// one that leads may be cut off from this node. A replica gets one nudge at a time, because in an overload every reader sends them.
func (r *Ranges) Nudge(rangeID uint64) {
	r.suspect(rangeID)
	m := &rangepb.ProdRequest{ClusterId: r.cfg.ClusterID, RangeId: rangeID, Nudge: true}
	for _, node := range r.prodded(rangeID) {
		id := nudgeID{rangeID, node}
		if _, underWay := r.nudging.LoadOrStore(id, nil); !underWay {
			r.endpoint(node).prod(m, r.cfg.ReadTimeout, func(error) { r.nudging.Delete(id) })
		}
	}
}

// nudgeID names a nudge that is under way.
type nudgeID struct{ rangeID, node uint64 }

// Wake says that the range is about to be written to. One replica hears of it, the first
// that can be told: all of a group that sleeps would stand for election at once. One that
// says nothing for LostAfter may be cut off, and the next one is told.
func (r *Ranges) Wake(rangeID uint64) {
	if r.only(rangeID) {
		r.cfg.Local.Wake(rangeID)
		return
	}
	nodes := r.nodes(rangeID, true)
	if !r.IsHere(rangeID) { // a damaged or empty replica would wake nobody
		nodes = slices.DeleteFunc(nodes, func(id uint64) bool { return id == r.cfg.NodeID })
	}
	r.prodFirst(nodes, &rangepb.ProdRequest{ClusterId: r.cfg.ClusterID, RangeId: rangeID, Wake: true})
}

// PrepareSplit does at every replica what the split would have to read for.
func (r *Ranges) PrepareSplit(key []byte) {
	if r.shared.Load() == 0 {
		r.cfg.Local.PrepareSplit(key)
	} else if d := r.cfg.Lookup(key); d != nil {
		m := &rangepb.ProdRequest{ClusterId: r.cfg.ClusterID, RangeId: d.RangeId, PrepareSplit: key}
		for _, node := range r.prodded(d.RangeId) {
			r.endpoint(node).prod(m, r.cfg.ReadTimeout, func(error) {})
		}
	}
}

// prodded returns the nodes with a replica of a range.
func (r *Ranges) prodded(rangeID uint64) []uint64 {
	if r.only(rangeID) {
		return []uint64{r.cfg.NodeID}
	}
	return r.nodes(rangeID, true)
}

// prodFirst tells the first of the nodes that answers.
func (r *Ranges) prodFirst(nodes []uint64, m *rangepb.ProdRequest) {
	if len(nodes) == 0 {
		return
	}
	r.endpoint(nodes[0]).prod(m, r.cfg.LostAfter, func(err error) {
		if err != nil {
			r.prodFirst(nodes[1:], m)
		}
	})
}
