package follow

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity/diskspace"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// checkSpace returns an error if the members cannot hold the replicas of so many more bytes, and else this node's share of those.
func (s *Session) checkSpace(t *background.Task, bytes int64) (share int64, _ error) {
	status, err := s.Placement(t)
	if err != nil {
		return 0, fmt.Errorf("read the members' free space: %w", err)
	}
	return shareOf(status, s.NodeID, bytes)
}

// shareOf implements checkSpace. It errs on the side of the load: all keys count under the rule with the fewest replicas,
// and a member that has not reported has space.
func shareOf(status *placementpb.PlacementStatus, nodeID uint64, bytes int64) (share int64, _ error) {
	replicas := min(int64(status.GetReplicas()), int64(len(status.GetStores())))
	for _, r := range status.GetRules() {
		replicas = min(replicas, int64(r.GetRule().GetReplicas()))
	}
	var all, own int64
	for _, st := range status.GetStores() {
		takes := bytes
		if u := usageOf(st); u.Used+u.Free > 0 {
			takes = int64(min(uint64(bytes), u.Free-min(u.Reserve, u.Free)))
		}
		all += takes
		if st.NodeId == nodeID {
			own = takes
		}
	}
	if all < replicas*bytes {
		return 0, fmt.Errorf("this cluster lacks the disk space: %d replicas of the source's data need at least %s, and the members can take %s; "+
			"add members, or enlarge their disks", replicas, humanize.IBytes(uint64(replicas*bytes)), humanize.IBytes(uint64(all)))
	}
	return int64(float64(replicas*bytes) * float64(own) / float64(max(all, 1))), nil
}

// requireShare returns scratch.ErrNoSpace if this node's share of the data would displace the snapshot that it comes from.
func requireShare(space scratch.Space, share int64) error {
	if err := space.Require(share); err != nil {
		return fmt.Errorf("keep this member's share of the data beside the snapshot: %w", err)
	}
	return nil
}

// loadPace slows a load as a range's leader slows ordinary writes, which ingests bypass: while replicas move,
// the load must not fill a disk.
type loadPace struct {
	session *Session
	// rate is in bytes a second, as of checked. It is 0 unless a replica has moved within paceMemory, which was last seen at moved.
	rate           int64
	checked, moved time.Time
	// done is the progress at the time last.
	done int64
	last time.Time
}

const (
	// paceCheck is how often a load reads the members' space.
	paceCheck = time.Second
	// paceMemory outlasts the splits between two moves.
	paceMemory = time.Minute
	// A step below pacedBytes is the end of a load.
	pacedBytes = 1 << 20
)

// wait takes the progress of a load, and returns once that may go on.
func (p *loadPace) wait(t *background.Task, progress load.Progress) {
	if progress.Stage != load.Applying {
		return
	}
	written := progress.Done - p.done
	if written >= pacedBytes && t.Now().Sub(p.checked) >= paceCheck {
		status, _ := p.session.Placement(t) // Without an answer, the load's own requests fail too.
		p.observe(status, t.Now())
	}
	if written >= pacedBytes && p.rate > 0 {
		p.session.Pause(t, time.Duration(written)*time.Second/time.Duration(p.rate)-t.Now().Sub(p.last))
	}
	p.done, p.last = progress.Done, t.Now()
}

// observe sets the rate to the lowest of the live members that hold data.
func (p *loadPace) observe(status *placementpb.PlacementStatus, now time.Time) {
	isMove := func(job *placementpb.PlacementJob) bool { return job.Kind == placementpb.PlacementJob_KIND_MOVE }
	if slices.ContainsFunc(status.GetJobs(), isMove) {
		p.moved = now
	}
	p.rate, p.checked = 0, now
	if now.Sub(p.moved) > paceMemory {
		return
	}
	for _, st := range status.GetStores() {
		if !st.Down && st.Replicas > 0 {
			rate := usageOf(st).SheddingRate()
			p.rate = min(cmp.Or(p.rate, rate), rate)
		}
	}
}

// usageOf takes a member's volume to hold nothing else.
func usageOf(st *placementpb.StoreStatus) diskspace.Usage {
	return diskspace.Usage{Used: st.DiskUsed, Free: st.DiskFree, Reserve: diskspace.ReserveOf(st.DiskUsed + st.DiskFree)}
}
