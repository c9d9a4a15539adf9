package replica

import (
	"time"

	"github.com/hawser-kv/hawser/internal/expbackoff"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	// A follower is behind while its messages wait for more than targetDelay.
	targetDelay = 50 * time.Millisecond
	// One that was behind within recently of the end of a congestion is slow for a reason of its own.
	// Waiting for it has emptied the link, so it is excused. That time doubles while the reason lasts.
	recently             = time.Second
	minExcuse, maxExcuse = 10 * time.Second, 10 * time.Minute
	// A node that catches up has turns for catchUpTime, and then none for maxExcuse. Its backlog has
	// ended if no write has met it for calmPeriods of the turns.
	catchUpTime = time.Minute
	calmPeriods = 5
)

// followers decides which ranges must wait for their replicas.
type followers struct {
	cfg    FlowConfig
	byNode map[uint64]*follower
}

// follower is what is remembered of another node.
type follower struct {
	// behindAt is when writes last waited for it as a voter that can keep up, or zero.
	behindAt time.Time
	// It is not waited for during its excuse, which ends at excusedUntil.
	excuse       time.Duration
	excusedUntil time.Time
	// These are the first and the last time at which it was found with one backlog.
	backlogBegan, backlogSeen time.Time
}

// behind reports whether writes must wait for the replicas of a range: if its quorum is behind, or any voter that can keep up, or if it is the turn of
// a replica that catches up. A voter that is left behind cannot take the leadership, and needs a
// snapshot after each split. A learner's move would not end.
func (f *followers) behind(replicas []*rangepb.Replica, now time.Time) (behind bool) {
	voters, prompt := 1, 1
	for _, replica := range replicas {
		node, votes := replica.NodeId, 1
		if node == f.cfg.NodeID {
			continue
		}
		if replica.Learner {
			votes = 0
		}
		voters += votes
		if f.byNode[node] == nil {
			f.byNode[node] = &follower{}
		}
		switch n, delay := f.byNode[node], f.cfg.Delay(node); {
		case delay <= targetDelay:
			prompt += votes
		case now.Before(n.excusedUntil):
		case delay < f.cfg.MaxDelay && !replica.Learner:
			n.behindAt = now
			behind = true
		case delay > f.cfg.MaxDelay/4 && n.hasTurn(now, f.cfg.MaxDelay):
			behind = true
		}
	}
	return behind || 2*prompt <= voters
}

// hasTurn reports whether writes now leave the link to a node that catches up. Its connection gets no
// more than any other, so it would otherwise never gain on them. All nodes have the same turns, or they
// could hold a range all the time.
func (n *follower) hasTurn(now time.Time, period time.Duration) bool {
	if now.Sub(n.backlogSeen) > calmPeriods*period || now.Sub(n.backlogBegan) > catchUpTime+maxExcuse {
		n.backlogBegan = now
	}
	n.backlogSeen = now
	return now.Sub(n.backlogBegan) <= catchUpTime && now.Sub(now.Truncate(period)) < period/2
}

// excuseSlow is called when writes have waited although the link has room.
func (f *followers) excuseSlow(now time.Time) {
	for _, n := range f.byNode { // in any order: each by itself
		if now.Sub(n.behindAt) > recently {
			continue
		}
		if now.Sub(n.excusedUntil) >= maxExcuse {
			n.excuse = 0
		}
		n.excuse = expbackoff.NextPause(n.excuse, minExcuse, maxExcuse)
		n.behindAt, n.excusedUntil = time.Time{}, now.Add(n.excuse)
	}
}
