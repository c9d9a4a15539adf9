package simulation

import (
	"fmt"
	"time"

	"github.com/hawser-kv/hawser/range/replica"
)

// quiesce lets everything under way end, without faults. It must within a bound of
// time.
func (w *world) quiesce(done func() bool) error {
	w.opt.Faults = false
	w.healed()
	began := w.time.now
	for i := range 400_000 {
		if i%20 == 0 && done() {
			w.stats.Rest = max(w.stats.Rest, w.time.now-began)
			return nil
		}
		if w.clustered() {
			if w.time.now-began > restWithin {
				break
			}
			for range w.timerScale() {
				w.fire()
			}
		} else if i%8 == 6 {
			w.fire()
		}
		for _, n := range w.nodes {
			if n.down {
				continue
			}
			if err := n.quiesce(i); err != nil {
				return err
			}
		}
		if i%8 == 7 {
			for _, c := range w.clients {
				c.take()
			}
		}
		if w.fail != nil {
			return w.fail
		}
	}
	return fmt.Errorf("it does not come to rest within %v: %s", w.time.now-began, w.pending())
}

// quiesceFor lets some time pass without faults.
func (w *world) quiesceFor(d time.Duration) error {
	until := w.time.now + d
	return w.quiesce(func() bool { return w.time.now >= until })
}

// restWithin is after what time at most a cluster has done what was asked of it, once
// the faults have ended.
const restWithin = time.Minute

// healed ends all faults.
func (w *world) healed() {
	w.net.heal()
	for _, n := range w.nodes {
		n.full, n.crashAfter = false, 0
		n.endSlowness()
		w.failedIf(n.endReadFault())
	}
}

// quiesce does the ith step towards rest. Background work is left to the node's tasks, so a lost
// wake-up shows.
func (n *simNode) quiesce(i int) (err error) {
	s := n.core.Store
	switch i % 8 {
	case 0, 3:
		for shard := 0; shard < s.Workers() && err == nil; shard++ {
			_, err = n.runRound(shard)
		}
	case 4:
		for shard := 0; shard < s.Workers() && err == nil; shard++ {
			_, err = s.SyncNext(shard)
		}
	}
	return err
}

func (w *world) pending() string {
	s := ""
	for _, c := range w.clients {
		if c.op != nil {
			s += fmt.Sprintf("%v; ", c.op)
		}
		for _, wt := range c.watches {
			at := -1
			if wt.node != nil {
				at = wt.node.index
			}
			s += fmt.Sprintf("watch %s of %q-%q from %d: next %d, promised %d, asks %v, over %v, connected %v to node %d; ", wt.Name, wt.Start, wt.End, wt.From, wt.next, wt.promised, wt.asks, wt.over, wt.conn != nil, at)
		}
	}
	for _, n := range w.proxies {
		s += fmt.Sprintf("proxy %d: down %v, ready %v, %d unanswered; ", n.index, n.down, n.proxy.ready, n.asked)
	}
	for _, n := range w.nodes {
		if n.down {
			s += fmt.Sprintf("node %d is down; ", n.index)
			continue
		}
		committed, applied := n.core.Meta.Indexes()
		s += fmt.Sprintf("node %d: compaction at %d, forgotten %d, removed %d, frontier %d, %d keys to materialise; ", n.index,
			n.core.Compactor.Wanted(), n.core.MVCC.Forgotten(), n.core.Compactor.Removed(), n.core.Frontier.Complete(nil, nil), n.core.MVCC.Pending())
		s += fmt.Sprintf("node %d: ranges that lag: %v; placement: %+v; meta group: leader=%d term=%d committed=%d applied=%d; replicas: %s; ", n.index, n.core.Frontier.Lagging(),
			n.core.Placement.Stats(), n.core.Meta.Leader(), n.core.Meta.Term(), committed, applied, n.replicas())
	}
	return s
}

// replicas says what the replicas in memory are at.
func (n *simNode) replicas() (s string) {
	err := n.askAll(func(id uint64, st replica.Status, err error) {
		s += fmt.Sprintf("{%d: %v registered=%v queued=%d latches=%d %v} ", id, st.Raft, st.Registered, st.Queued, st.Latches, err)
	})
	if err != nil {
		return fmt.Sprint(s, err)
	}
	return s
}

// askAll asks the replicas in memory what they are at, in a round of each worker.
func (n *simNode) askAll(told func(id uint64, s replica.Status, err error)) error {
	for _, id := range n.core.Ranges.Loaded() {
		n.core.Store.Post(id, &replica.AskStatus{Done: func(s replica.Status, err error) { told(id, s, err) }})
	}
	for shard := range n.core.Store.Workers() {
		if _, err := n.runRound(shard); err != nil {
			return err
		}
	}
	return nil
}

// nothingQueued says that no leader of a range has a request in its hands.
func (w *world) nothingQueued() bool {
	none := true
	for _, n := range w.remaining() {
		if n.down {
			return false
		}
		if err := n.askAll(func(_ uint64, s replica.Status, _ error) { none = none && s.Queued == 0 }); err != nil {
			w.failed(err)
		}
	}
	return none
}
