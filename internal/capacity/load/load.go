// Package load defines the measure of a node's load, and the unit in which the work of ranges is compared. It reads no
// clock and does no I/O.
package load

import "github.com/hawser-kv/hawser/proto/placementpb"

// The code in load*.go defines the measure of a node's load, and the unit in which the work of ranges is
// compared. It reads no clock and does no I/O. range/stats/DESIGN.md describes the measure.

// Utilizations, in percent.
const (
	// Busy makes the planner even out the load, however few the requests.
	Busy = 60
	// Saturated also splits ranges, and is a bottleneck.
	Saturated = 85
)

// Resource is something that a node can run out of. The names are those of the status.
type Resource string

// The resources of a placementpb.Utilization.
const (
	CPU    Resource = "cpu"
	Worker Resource = "worker"
	Disk   Resource = "disk"
	Link   Resource = "link"
)

// Peak is the busiest resource of a node.
type Peak struct {
	Resource Resource
	Percent  int
}

func (p Peak) or(resource Resource, percent uint32) Peak {
	if int(percent) > p.Percent {
		return Peak{resource, int(percent)}
	}
	return p
}

// PeakOf returns the load of a node. u may be nil.
func PeakOf(u *placementpb.Utilization) Peak { return LeaderPeakOf(u).or(Disk, u.GetDisk()) }

// LeaderPeakOf is PeakOf without the disk, which does the same work for a leader as for a follower.
// Workers that are busy on a saturated CPU only wait for it.
func LeaderPeakOf(u *placementpb.Utilization) Peak {
	p := Peak{CPU, int(u.GetCpu())}
	if p.Percent < Saturated {
		p = p.or(Worker, u.GetWorker())
	}
	return p.or(Link, u.GetLink())
}

// The causes of a bottleneck, as the status names them.
const (
	CauseHotKey         = "hot-key"
	CauseSequentialKeys = "sequential-keys"
	CauseFewerRanges    = "fewer-ranges"
	CausePlannerOff     = "planner-off"
	CauseSpreading      = "spreading"
	CauseCapacity       = "capacity"
)

const (
	// bytesPerWrite cost as much as one small write.
	bytesPerWrite = 4096
	readsPerWrite = 2
)

// OfWrites returns the work of some writes, in small writes.
func OfWrites(count, bytes float64) float64 { return count + bytes/bytesPerWrite }

// OfReads returns the work of some reads, in small writes.
func OfReads(count, bytes float64) float64 { return count/readsPerWrite + bytes/bytesPerWrite }
