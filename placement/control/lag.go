package control

import (
	"slices"

	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file prepares a long range for the moment when its quorum needs a voter that lags. Writes to all its keys would then
// wait for all that the voter has missed. So the written keys are cut into pieces early, while the log before the splits is short.

const (
	// toleratedLag is replayed in a small part of an election timeout.
	toleratedLag = 8 << 20
	// longestReplay takes about an election timeout.
	longestReplay = 64 << 20
	// A voter that has missed one part in missedShare of a range, or of mostReplayed, is about to need a snapshot.
	missedShare, mostReplayed = 4, 4 << 30
	// lagMemory is how long a report holds. A range that is no longer written gets no further one.
	lagMemory = 10 * planner.Second
)

// lag is what the slowest voter of a range lacks.
type lag struct {
	// behindUntil is the end of lagMemory, if some voter had not caught up at the leader's last report.
	behindUntil planner.Millis
	// written and grown estimate the bytes written since no voter was behind or down, also before a split. The first sums
	// rates, which follow a burst slowly. The second is the growth of the range, which a compaction can hide.
	written, grown float64
	// ownWritten is the part of written that went to the keys of the current span.
	ownWritten float64
	// formerBytes is the size that the range had before its splits in that time, or 0. Its log has those splits.
	formerBytes int64
	// hurried is set once the current span has had a plan out of turn.
	hurried bool
}

func (l *lag) missed() float64 { return max(l.written, l.grown) }

// addWrites counts bytes that were written to the current span.
func (l *lag) addWrites(bytes float64) {
	l.written += bytes
	l.ownWritten += bytes
}

// part returns the lag of a side of a split that has a share of the range.
func (l *lag) part(share float64) lag {
	return lag{behindUntil: l.behindUntil, written: l.written, grown: l.grown, ownWritten: share * l.ownWritten}
}

func (l *lag) isBehind(now planner.Millis) bool { return now < l.behindUntil }

// hasAbsentVoter reports whether a voter of a range is on a member that is down.
func (v *view) hasAbsentVoter(d *rangepb.RangeDescriptor) bool {
	return slices.ContainsFunc(d.Replicas, func(r *rangepb.Replica) bool { return !r.Learner && v.member(r.NodeId).Down })
}

// watchLag follows a node's new figures of a range. It asks the leader of a written range for the progress of the
// others if that could lead to a cut, or end one. A cut that is due is planned at once.
func (d *Directory) watchLag(x *rangeEntry, nodeID uint64) {
	f := d.table.measure(x)
	behind := f.lag.isBehind(d.view.now)
	if !behind && !d.view.hasAbsentVoter(x.Desc) {
		f.lag = lag{}
	}
	if !f.lag.hurried && f.outrunsAVoter() && (f.bytes > planner.PieceBytes || f.buriesSplits()) {
		f.lag.hurried = true
		d.scheduler.urgent = true // Each moment adds to what the voter must replay before it reaches the split.
	}
	if nodeID == f.leader && !x.active && f.writeBytes > 0 && (f.bytes > planner.PieceBytes || behind) {
		d.host.PollReplicas(x.id(), false)
	}
}

// judgeVoters takes the progress of a range's voters.
func (d *Directory) judgeVoters(x *rangeEntry, progress []*rangepb.ReplicaProgress) {
	var until planner.Millis
	if slices.ContainsFunc(progress, func(p *rangepb.ReplicaProgress) bool { return !p.Learner && !p.CaughtUp }) {
		until = d.view.now + lagMemory
	}
	if until != x.figures.lag.behindUntil {
		d.table.measure(x).lag.behindUntil = until
	}
}

// outrunsAVoter reports whether a range is being written, and a voter has missed more than a short replay.
func (f *rangeFigures) outrunsAVoter() bool { return f.writeBytes > 0 && f.lag.missed() > toleratedLag }

// buriesSplits reports whether the writes that a voter misses go to a log that has the splits of a large range.
func (f *rangeFigures) buriesSplits() bool {
	return f.outrunsAVoter() && f.lag.formerBytes > planner.PieceBytes*3/2
}

// snapshotIsNear reports whether a voter has missed so much that the log may soon be dropped.
func (f *rangeFigures) snapshotIsNear() bool {
	return missedShare*f.lag.missed() > float64(min(f.bytes, mostReplayed))
}

// isOutgrown reports whether a voter has missed more than longestReplay, and a good part of this range.
// So the copies for an absence are at most missedShare times its writes.
func (f *rangeFigures) isOutgrown() bool {
	return f.lag.missed() > longestReplay && missedShare*f.lag.ownWritten > float64(max(f.bytes, toleratedLag))
}
