package flow

import (
	"time"

	"github.com/hawser-kv/hawser/internal/timing/doubling"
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
	cfg Config
	// These are by node.
	behindAt map[uint64]time.Time
	excuses  map[uint64]excuse
	catchUps map[uint64]catchUp
}

// excuse is a time in which a node is not waited for.
type excuse struct {
	until  time.Time
	length time.Duration
}

func (e excuse) next(now time.Time) excuse {
	length := minExcuse
	if now.Sub(e.until) < maxExcuse {
		length = doubling.Next(e.length, minExcuse, maxExcuse)
	}
	return excuse{until: now.Add(length), length: length}
}

// catchUp has the first and the last time at which a node was found with one backlog.
type catchUp struct{ began, seen time.Time }

func newFollowers(cfg Config) followers {
	return followers{cfg: cfg, behindAt: map[uint64]time.Time{}, excuses: map[uint64]excuse{}, catchUps: map[uint64]catchUp{}}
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
		switch delay := f.cfg.Delay(node); {
		case delay <= targetDelay:
			prompt += votes
		case now.Before(f.excuses[node].until):
		case delay < f.cfg.MaxDelay && !replica.Learner:
			f.behindAt[node] = now
			behind = true
		case delay > f.cfg.MaxDelay/4 && f.hasTurn(node, now):
			behind = true
		}
	}
	return behind || 2*prompt <= voters
}

// hasTurn reports whether writes now leave the link to a node that catches up. Its connection gets no
// more than any other, so it would otherwise never gain on them. All nodes have the same turns, or they
// could hold a range all the time.
func (f *followers) hasTurn(node uint64, now time.Time) bool {
	c, period := f.catchUps[node], f.cfg.MaxDelay
	if now.Sub(c.seen) > calmPeriods*period || now.Sub(c.began) > catchUpTime+maxExcuse {
		c.began = now
	}
	c.seen = now
	f.catchUps[node] = c
	return now.Sub(c.began) <= catchUpTime && now.Sub(now.Truncate(period)) < period/2
}

// excuseSlow is called when writes have waited although the link has room.
func (f *followers) excuseSlow(now time.Time) {
	for node, at := range f.behindAt { // in any order: each by itself
		if now.Sub(at) <= recently {
			f.excuses[node] = f.excuses[node].next(now)
		}
	}
	clear(f.behindAt)
}
