package sequencer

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
)

// store is what is known about one member.
type store struct {
	// report is the newest, without its ranges. It is nil before the first.
	report *placementpb.StoreReport
	// downSince is valid while down is set.
	down      bool
	downSince planner.Millis
}

// space returns the room and the excess of a store. One that has not reported has no limit.
func (st *store) space() planner.Usage {
	r := st.report
	if r == nil {
		return planner.Usage{Room: math.MaxInt64 / 2, Unreported: true}
	}
	u := space.Usage{Used: r.DiskUsed, Free: r.DiskFree, Quota: r.Quota}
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
	// load follows the writes slowly.
	load float64
	// overloadedOn is the node that finds the range overloaded, or 0.
	overloadedOn uint64
	// busyAt is when the range was last split or had more than calmLoad.
	busyAt planner.Millis
}

type nodeRate struct {
	nodeID uint64
	rate   float32
}

func (f *rangeFigures) currentLoad() float64 {
	return float64(f.writes) + float64(f.writeBytes)/bytesPerLoad
}

// advance moves the load by a share of the way to its current value.
func (f *rangeFigures) advance(now planner.Millis, share float64) {
	current := f.currentLoad()
	f.load += share * (current - f.load)
	if current > calmLoad {
		f.busyAt = now
	}
}

// halved returns the estimate for both halves of a split.
func (f *rangeFigures) halved(now planner.Millis) rangeFigures {
	return rangeFigures{bytes: f.bytes / 2, sized: f.sized, writes: f.writes / 2, writeBytes: f.writeBytes / 2, load: f.load / 2, busyAt: now}
}

func (f *rangeFigures) joined(g *rangeFigures) rangeFigures {
	return rangeFigures{
		bytes: f.bytes + g.bytes, sized: f.sized && g.sized, writes: f.writes + g.writes, writeBytes: f.writeBytes + g.writeBytes,
		load: f.load + g.load, busyAt: max(f.busyAt, g.busyAt),
	}
}

func (f *rangeFigures) take(nodeID uint64, st *placementpb.RangeStats) {
	f.bytes, f.epoch, f.sized = int64(min(st.Bytes, 1<<50)), st.Epoch, true
	f.writes, f.writeBytes = st.WritesPerSecond, st.WriteBytesPerSecond
	f.reads = slices.DeleteFunc(f.reads, func(r nodeRate) bool { return r.nodeID == nodeID })
	if st.ReadsPerSecond > 0 {
		f.reads = append(f.reads, nodeRate{nodeID, st.ReadsPerSecond})
	}
	if st.Overloaded {
		f.overloadedOn = nodeID
	} else if f.overloadedOn == nodeID {
		f.overloadedOn = 0
	}
}

// stats returns the figures of a range for an operator.
func (x *ledger) stats() *placementpb.RangeStats {
	f := &x.replicas.figures
	st := &placementpb.RangeStats{
		RangeId: x.id, Epoch: x.desc.Epoch, Bytes: uint64(f.bytes),
		WritesPerSecond: f.writes, WriteBytesPerSecond: f.writeBytes, Overloaded: x.overloaded(),
	}
	for _, r := range f.reads {
		if x.desc.ReplicaOn(r.nodeID) != nil {
			st.ReadsPerSecond += r.rate
		}
	}
	return st
}

func (x *ledger) overloaded() bool {
	return x.open && x.reg.node == x.replicas.figures.overloadedOn
}

// store returns what is known about a member.
func (r *reconciler) store(nodeID uint64) *store {
	if r.stores[nodeID] == nil {
		r.stores[nodeID] = &store{}
	}
	return r.stores[nodeID]
}

// storeReported takes a member's report.
func (s *Sequencer) storeReported(n *node, report *placementpb.StoreReport) {
	if s.membership.committed.Get(n.id) == nil {
		return
	}
	for _, st := range report.Ranges {
		if x := s.directory.get(st.RangeId); x != nil && x.desc.Epoch == st.Epoch && x.desc.ReplicaOn(n.id) != nil {
			x.replicas.figures.take(n.id, st)
		}
	}
	// A replica stays corrupt for as long as it is listed, whatever later reports say.
	for _, ref := range report.Corrupt {
		x := s.directory.get(ref.RangeId)
		if x != nil && x.desc.Replica(ref.ReplicaId).GetNodeId() == n.id && !slices.Contains(x.replicas.corrupt, ref.ReplicaId) {
			x.replicas.corrupt = append(x.replicas.corrupt, ref.ReplicaId)
			s.enqueue(x)
		}
	}
	s.reconciler.store(n.id).report = &placementpb.StoreReport{DiskUsed: report.DiskUsed, DiskFree: report.DiskFree, Quota: report.Quota}
}
