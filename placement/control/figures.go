package control

import (
	"math"
	"slices"

	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/space"
)

// This file keeps what the nodes report about their stores. None of it is durable: a new
// sequencer gets it again, and starts its timers at zero.

const (
	// bytesPerLoad is how many written bytes cost as much as one small write.
	bytesPerLoad = 4096
	// loadMemory is the time constant of a range's load, so that a burst moves nothing.
	loadMemory = 30 * planner.Second
	// calmLoad is the load up to which a range counts as idle.
	calmLoad = 20
	// maxRangeBytes bounds reported sizes, so that their sums do not overflow.
	maxRangeBytes = 1 << 50
)

// store is what is known about one member.
type store struct {
	// report is the newest, without its ranges. It is nil before the first.
	report *placementpb.StoreReport
	// corrupt are the ranges in which its replica counts as corrupt.
	corrupt []uint64
	// downSince is valid while down is set.
	down      bool
	downSince planner.Millis
	fitness   fitness
}

// space returns the room and the excess of a store. One that has not reported has no limit.
func (st store) space() planner.Usage {
	r := st.report
	if r == nil {
		return planner.Usage{Room: math.MaxInt64 / 2, Unreported: true}
	}
	u := space.Usage{Used: r.DiskUsed, Free: r.DiskFree, Quota: r.Quota, FreeKnown: r.DiskFreeKnown}
	return planner.Usage{Room: u.Room(), Excess: u.Excess(), Margin: u.Capacity() - u.Room()}
}

// rangeFigures are the size and the load of one range.
type rangeFigures struct {
	// bytes is an estimate unless epoch is the range's. sized: there is at least that.
	bytes int64
	epoch uint64
	sized bool

	writes, writeBytes float32
	// reads are those of each replica that has any.
	reads []nodeRate
	// load follows the writes slowly. busyAt is when the range was last split or had more than
	// calmLoad. Both are as of the time asOf, so the passing of time writes to no range.
	load         float64
	busyAt, asOf planner.Millis
}

type nodeRate struct {
	nodeID uint64
	rate   float32
}

// at returns the figures at a later time, if no report comes until then.
func (f rangeFigures) at(now planner.Millis) rangeFigures {
	current := float64(f.writes) + float64(f.writeBytes)/bytesPerLoad
	if f.load != current {
		f.load = current + (f.load-current)*math.Exp(-float64(now-f.asOf)/float64(loadMemory))
	}
	if current > calmLoad {
		f.busyAt = now
	}
	f.asOf = now
	return f
}

// halved returns the estimate for both halves of a split.
func (f rangeFigures) halved(now planner.Millis) rangeFigures {
	return rangeFigures{
		bytes: f.bytes / 2, sized: f.sized, writes: f.writes / 2, writeBytes: f.writeBytes / 2, load: f.at(now).load / 2, busyAt: now, asOf: now,
	}
}

func (f rangeFigures) joined(g rangeFigures, now planner.Millis) rangeFigures {
	f, g = f.at(now), g.at(now)
	return rangeFigures{
		bytes: f.bytes + g.bytes, sized: f.sized && g.sized, writes: f.writes + g.writes, writeBytes: f.writeBytes + g.writeBytes,
		load: f.load + g.load, busyAt: max(f.busyAt, g.busyAt), asOf: now,
	}
}

func (f *rangeFigures) readsOn(nodeID uint64) float32 {
	for _, r := range f.reads {
		if r.nodeID == nodeID {
			return r.rate
		}
	}
	return 0
}

// has reports whether take would change nothing.
func (f *rangeFigures) has(nodeID uint64, st *placementpb.RangeStats) bool {
	return f.sized && uint64(f.bytes) == st.Bytes && f.epoch == st.Epoch &&
		f.writes == st.WritesPerSecond && f.writeBytes == st.WriteBytesPerSecond && f.readsOn(nodeID) == st.ReadsPerSecond
}

func (f *rangeFigures) take(nodeID uint64, st *placementpb.RangeStats, now planner.Millis) {
	*f = f.at(now)
	f.bytes, f.epoch, f.sized = int64(min(st.Bytes, maxRangeBytes)), st.Epoch, true
	f.writes, f.writeBytes = st.WritesPerSecond, st.WriteBytesPerSecond
	if f.readsOn(nodeID) == st.ReadsPerSecond {
		return
	}
	f.reads = slices.DeleteFunc(slices.Clone(f.reads), func(r nodeRate) bool { return r.nodeID == nodeID })
	if st.ReadsPerSecond > 0 {
		f.reads = append(f.reads, nodeRate{nodeID, st.ReadsPerSecond})
	}
}
