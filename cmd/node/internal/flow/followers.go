package flow

import "time"

const (
	// A follower is behind while its messages wait for more than targetDelay.
	targetDelay = 50 * time.Millisecond
	// One that was behind within recently of the end of a congestion is slow for a reason of its own.
	// Waiting for it has emptied the link, so it is excused for excuseTime.
	recently   = time.Second
	excuseTime = 10 * time.Minute
)

// followers decides which ranges must wait for their voters.
type followers struct {
	cfg Config
	// Both are by node.
	behindAt, excusedUntil map[uint64]time.Time
}

func newFollowers(cfg Config) followers {
	return followers{cfg: cfg, behindAt: map[uint64]time.Time{}, excusedUntil: map[uint64]time.Time{}}
}

// rangeState is what decides about the writes of one range.
type rangeState struct {
	// replicates is set if this node leads the range, and it has other voters.
	replicates bool
	epoch      uint64
	behind     bool
}

// sendsBack reports whether a write will cause no copy, mostly because it must go to another leader.
func (r rangeState) sendsBack(w *Write) bool {
	return !r.replicates || w.Epoch != 0 && w.Epoch < r.epoch
}

// ofRange finds a range behind if its quorum is, or any voter that can keep up. A voter that is left
// behind cannot take the leadership, and needs a snapshot after each split.
func (f *followers) ofRange(rangeID uint64, now time.Time) rangeState {
	nodes, epoch := f.cfg.Followers(rangeID)
	r := rangeState{replicates: len(nodes) > 0, epoch: epoch}
	voters, prompt := len(nodes)+1, 1
	for _, node := range nodes {
		switch delay := f.cfg.Delay(node); {
		case delay <= targetDelay:
			prompt++
		case delay < f.cfg.MaxDelay && !now.Before(f.excusedUntil[node]):
			f.behindAt[node] = now
			r.behind = true
		}
	}
	r.behind = r.behind || 2*prompt <= voters
	return r
}

// excuseSlow is called when writes have waited although the link has room.
func (f *followers) excuseSlow(now time.Time) {
	for node, at := range f.behindAt { // in any order: each by itself
		if now.Sub(at) <= recently {
			f.excusedUntil[node] = now.Add(excuseTime)
		}
	}
	clear(f.behindAt)
}
