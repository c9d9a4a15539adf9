package control

import (
	"math"
	"slices"

	"github.com/hawser-kv/hawser/internal/capacity/diskspace"
	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file keeps what the nodes report about their stores. None of it is durable: a new
// sequencer gets it again, and starts its timers at zero.

const (
	// loadMemory is the time constant of a range's load, so that a burst moves nothing.
	loadMemory = 30 * planner.Second
	// freshFor is how long the load of a new span is mostly an estimate. That counts for as long in its mean.
	freshFor = 4 * planner.Second
	// busyMemory is how long reads count after a member was last busy.
	busyMemory = 60 * planner.Minute
	// saturationMemory outlasts the dips while ranges split and leaders move.
	saturationMemory = planner.Minute
	// calmLoad is the load up to which a range counts as idle.
	calmLoad = 20
	// calmHalfLoad takes its place for the halves of a split by load, and counts reads too.
	calmHalfLoad = 2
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
	// copiesMeta: it has a learner of the meta group, which has been behind from copiesSince on.
	copiesMeta  bool
	copiesSince planner.Millis
	// start is the number of the start to which its newest session belongs, or 0 before the first.
	start uint64
	// retriedBy is the time until which reports of stuck snapshots may be about an earlier start, or 0.
	retriedBy planner.Millis
	// saturated is the resource that it last ran out of. It counts until saturatedUntil.
	saturated      load.Resource
	saturatedUntil planner.Millis
}

// space returns the room and the excess of a store. One that has not reported has no limit.
func (st store) space() planner.Usage {
	if st.report == nil {
		return planner.Usage{Room: math.MaxInt64 / 2, Unreported: true}
	}
	u := st.usage()
	return planner.Usage{Room: u.Room(), Excess: u.Excess(), Margin: u.Capacity() - u.Room(), Capacity: u.Size()}
}

// usage returns the space that a store has reported. Before its first report, its disk counts as unreadable.
func (st store) usage() diskspace.Usage {
	r := st.report
	return diskspace.Usage{Used: r.GetDiskUsed(), Free: r.GetDiskFree(), Quota: r.GetQuota(), FreeKnown: r.GetDiskFreeKnown(), Reserve: r.GetDiskReserve()}
}

// rangeFigures are the size and the load of one range.
type rangeFigures struct {
	// bytes is an estimate unless epoch is the range's. sized: there is at least that.
	bytes int64
	epoch uint64
	sized bool
	// mostBytes is the largest size that a replica has reported for the current span. One that is behind may report last.
	mostBytes int64

	writes, writeBytes float32
	lag                lag
	// reads are those of each replica that has any.
	reads []nodeRate
	// load follows the writes slowly, and readLoad the reads of all replicas. busyAt is when the range
	// was last split or its writes exceeded calmLoad. All are as of the time asOf, so the passing of
	// time writes to no range.
	load, readLoad float64
	busyAt, asOf   planner.Millis
	// changedAt is when a split or a merge made the span, or 0.
	changedAt planner.Millis
	sending   sending
	// evenOn is the node that has found no cold keys to trim, or 0.
	evenOn uint64
	// splitByLoad is set for the halves of such a split.
	splitByLoad bool
	// leader is the node for which the range last opened, and overloadedOn the one that finds it overloaded, or 0.
	leader, overloadedOn uint64
	// refusedAbove is the size that would fit on the disk that last refused a snapshot of the current span. It holds before refusedUntil.
	refusedAbove int64
	refusedUntil planner.Millis
	// indivisible is a node's finding about the current span.
	indivisible struct {
		reason placementpb.Indivisible
		nodeID uint64
	}
}

type nodeRate struct {
	nodeID      uint64
	rate, bytes float32
}

// at returns the figures at a later time, if no report comes until then.
func (f rangeFigures) at(now planner.Millis) rangeFigures {
	current, reads := f.work()
	if f.load != current || f.readLoad != reads {
		memory := loadMemory
		if f.changedAt != 0 {
			memory = min(memory, freshFor/2+f.asOf-f.changedAt)
		}
		kept := math.Exp(-float64(now-f.asOf) / float64(memory))
		f.load, f.readLoad = current+(f.load-current)*kept, reads+(f.readLoad-reads)*kept
	}
	if current > calmLoad || f.splitByLoad && current+reads > calmHalfLoad {
		f.busyAt = now
	}
	f.lag.addWrites(float64(f.writeBytes) * float64(now-f.asOf) / float64(planner.Second))
	f.asOf = now
	return f
}

// part returns the estimate for a side of a split that has a share of the range.
func (f rangeFigures) part(share float64, now planner.Millis) rangeFigures {
	f = f.at(now)
	return rangeFigures{
		bytes: int64(share * float64(f.bytes)), sized: f.sized, writes: float32(share) * f.writes, writeBytes: float32(share) * f.writeBytes,
		load: share * f.load, readLoad: share * f.readLoad, lag: f.lag.part(share), leader: f.leader, busyAt: now, asOf: now, changedAt: now,
	}
}

// work returns that of the writes and of all replicas' reads, by the newest reports.
func (f *rangeFigures) work() (writes, reads float64) {
	for _, r := range f.reads {
		reads += load.OfReads(float64(r.rate), float64(r.bytes))
	}
	return load.OfWrites(float64(f.writes), float64(f.writeBytes)), reads
}

func (f rangeFigures) joined(g rangeFigures, now planner.Millis) rangeFigures {
	f, g = f.at(now), g.at(now)
	return rangeFigures{
		bytes: f.bytes + g.bytes, sized: f.sized && g.sized, writes: f.writes + g.writes, writeBytes: f.writeBytes + g.writeBytes,
		load: f.load + g.load, readLoad: f.readLoad + g.readLoad, leader: f.leader, busyAt: max(f.busyAt, g.busyAt), asOf: now, changedAt: now,
	}
}

func (f *rangeFigures) readsOn(nodeID uint64) nodeRate {
	for _, r := range f.reads {
		if r.nodeID == nodeID {
			return r
		}
	}
	return nodeRate{nodeID: nodeID}
}

// has reports whether a node's report says nothing new.
func (f *rangeFigures) has(nodeID uint64, st *placementpb.RangeStats) bool {
	return f.sized && uint64(f.bytes) == st.Bytes && f.epoch == st.Epoch && f.indivisible.reason == st.Indivisible && (f.evenOn == nodeID) == st.EvenlyLoaded &&
		f.writes == st.WritesPerSecond && f.writeBytes == st.WriteBytesPerSecond &&
		f.readsOn(nodeID) == nodeRate{nodeID, st.ReadsPerSecond, st.ReadBytesPerSecond}
}

// take takes the report of one of a range's replicas. A learner does not know the rate of writes, and may not have all keys yet.
func (f *rangeFigures) take(from *rangepb.Replica, st *placementpb.RangeStats, now planner.Millis) {
	*f = f.at(now)
	if !from.Learner || f.epoch != st.Epoch {
		f.bytes, f.epoch, f.sized = int64(min(st.Bytes, maxRangeBytes)), st.Epoch, true
	}
	if f.mostBytes > 0 {
		f.lag.grown += float64(max(f.bytes-f.mostBytes, 0))
	}
	f.mostBytes = max(f.mostBytes, f.bytes)
	if !from.Learner {
		f.writes, f.writeBytes = st.WritesPerSecond, st.WriteBytesPerSecond
	}
	if st.Indivisible != placementpb.Indivisible_INDIVISIBLE_UNSPECIFIED || f.indivisible.nodeID == from.NodeId {
		f.indivisible.reason, f.indivisible.nodeID = st.Indivisible, from.NodeId
	}
	if st.EvenlyLoaded {
		f.evenOn = from.NodeId
	} else if f.evenOn == from.NodeId {
		f.evenOn = 0
	}
	reads := nodeRate{from.NodeId, st.ReadsPerSecond, st.ReadBytesPerSecond}
	if f.readsOn(from.NodeId) == reads {
		return
	}
	f.reads = slices.DeleteFunc(slices.Clone(f.reads), func(r nodeRate) bool { return r.nodeID == from.NodeId })
	if reads.rate > 0 {
		f.reads = append(f.reads, reads)
	}
}

// forgetFormer drops what nodes have reported that no longer hold the range.
func (f *rangeFigures) forgetFormer(d *rangepb.RangeDescriptor, now planner.Millis) {
	*f = f.at(now)
	f.reads = slices.DeleteFunc(slices.Clone(f.reads), func(r nodeRate) bool { return d.ReplicaOn(r.nodeID) == nil })
	if d.ReplicaOn(f.evenOn) == nil {
		f.evenOn = 0
	}
	if d.ReplicaOn(f.indivisible.nodeID) == nil {
		f.indivisible.reason = placementpb.Indivisible_INDIVISIBLE_UNSPECIFIED
	}
}
