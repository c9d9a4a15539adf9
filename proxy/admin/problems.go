package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/availability"
	"github.com/hawser-kv/hawser/internal/capacity/diskspace"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// These bound what a status names one by one.
	listedRanges = 10
	listedNodes  = 10
	listedJobs   = 3
)

// problemList collects the problems of a status.
type problemList []*adminpb.Problem

// add appends a problem with the command that tells more about it, and returns it for further details.
func (l *problemList) add(kind, command, format string, args ...any) *adminpb.Problem {
	p := &adminpb.Problem{Kind: kind, Command: command, Message: fmt.Sprintf(format, args...)}
	*l = append(*l, p)
	return p
}

// problems returns what needs attention, the critical problems first. It sets the warnings of st.
func (v *clusterView) problems(st *adminpb.ClusterStatusResponse, r replication) []*adminpb.Problem {
	var found problemList
	for _, o := range r.report.Outages {
		found = append(found, outageProblem(o))
	}
	for _, alarm := range v.alarms {
		name := v.nodes.Label(alarm.MemberID)
		if alarm.Alarm == pb.AlarmType_NOSPACE {
			p := found.add("alarm-nospace", "etcdctl alarm disarm", "Node %s has the NOSPACE alarm, so puts fail. Free space first; see docs/troubleshooting.md.", name)
			p.NodeId, p.Critical = alarm.MemberID, true
		} else {
			found.add("alarm-corrupt", "etcdctl alarm list", "Node %s has the CORRUPT alarm; see docs/troubleshooting.md.", name).NodeId = alarm.MemberID
		}
	}
	for _, n := range st.Nodes {
		found = append(found, v.nodeProblems(n, st.Settings, r.lostOn[n.NodeId])...)
	}
	found = slices.Concat(found, v.feedProblems(), v.toleranceProblems(r.tolerance), v.zoneProblems(), ruleProblems(st.Rules))
	if len(r.repairable) > 0 {
		p := found.add("ranges-under-replicated", "hawser job list", "Working voters are below the target in %d of %d ranges.", len(r.repairable), st.Ranges)
		p.RangeIds = firstRanges(r.repairable)
		if !v.quorum { // jobs are unknown
			p.Command = "hawser node list"
		}
	}
	blocked := slices.DeleteFunc(slices.Clone(v.planner.GetJobs()), func(j *placementpb.PlacementJob) bool { return j.Blocked == "" })
	for _, j := range blocked[:min(len(blocked), listedJobs)] {
		found.add("job-blocked", "hawser job list", "Job %s is blocked: %s", j.Id, j.Blocked).NodeId = j.NodeId
	}
	if v.dependsOnDrained() {
		found.add("quorum-on-drained", "hawser job list", "The quorum of the meta group depends on drained nodes. Do not stop them.")
	}
	ofTLS, warnings := v.tlsProblems(time.Now())
	st.Warnings = slices.Concat(warnings, v.upgradeWarnings(), v.proxyWarnings())
	found = slices.Concat(found, ofTLS, v.backupProblems(), v.followProblems(), moveProblems(v.moves))
	if !st.Settings.GetPlanner() {
		found.add("planner-off", "hawser cluster set planner=on", "The planner is off, so ranges are not repaired, split or balanced.")
	}
	slices.SortStableFunc(found, func(a, b *adminpb.Problem) int { return cmp.Compare(bit(b.Critical), bit(a.Critical)) })
	return found
}

// feedProblems names the members and proxies that are behind with the feeds of any node.
func (v *clusterView) feedProblems() (found problemList) {
	var names []string
	for _, load := range v.loads { // in any order: sorted below
		names = append(names, load.GetLaggingSubscribers()...)
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		p, who := &adminpb.Problem{Kind: "feed-lagging", Command: "hawser cluster status"}, "The proxy at "+name
		effect := "delays its watchers"
		if id, err := strconv.ParseUint(name, 16, 64); err == nil {
			p.NodeId, who = id, "Node "+v.nodes.Label(id)
			effect = "can slow the writes to the ranges that it watches"
		}
		p.Message = who + " is behind with its watch events, which " + effect + ". Check its link and CPU, or move its watchers."
		found = append(found, p)
	}
	return found
}

// dependsOnDrained reports whether the meta group would lose its quorum if the draining members stopped.
func (v *clusterView) dependsOnDrained() bool {
	var draining, others int
	for _, id := range v.metaVoters {
		switch {
		case v.loads[id] == nil:
		case v.nodes.Get(id).GetDraining():
			draining++
		default:
			others++
		}
	}
	return v.quorum && draining > 0 && others <= len(v.metaVoters)/2
}

func outageProblem(o availability.Outage) *adminpb.Problem {
	p := &adminpb.Problem{
		Kind: "no-quorum", Critical: true, Reason: string(o.Reason), NodeIds: o.Nodes, RangeIds: firstRanges(o.Ranges),
		Message: o.What + " " + o.Why + " " + o.Action, Command: "hawser node list",
	}
	if o.Reason == availability.Fenced {
		p.Kind = "sequencer-waiting"
	} else if len(o.Ranges) > 0 {
		p.Kind, p.Command = "ranges-unavailable", fmt.Sprintf("hawser range describe %d", o.Ranges[0])
	}
	return p
}

func firstRanges(ids []uint64) []uint64 { return ids[:min(len(ids), listedRanges)] }

// nodeProblems returns the problems of one node. lost is a range that prevents its removal, or 0.
func (v *clusterView) nodeProblems(n *adminpb.NodeStatus, settings *adminpb.ClusterSettings, lost uint64) (found problemList) {
	add := func(kind, command, format string, args ...any) *adminpb.Problem {
		p := found.add(kind, command, "Node %s %s", v.nodes.Label(n.NodeId), fmt.Sprintf(format, args...))
		p.NodeId = n.NodeId
		return p
	}
	remove, store := fmt.Sprintf("hawser node remove %x", n.NodeId), v.store(n.NodeId)
	repairAfter := time.Duration(settings.GetRepairAfterMs()) * time.Millisecond
	switch {
	case n.UnfitReason == placementpb.UnfitDiskStalled:
		add("node-unfit", "hawser job list", "is unfit: its disk completes no sync. It counts as down, also for repair-after. Repair the disk, or replace the member.")
	case n.UnfitReason != "" && diskspace.IsSnapshotTooLarge(store.GetUnfit()):
		add("snapshot-too-large", "hawser node list", "cannot catch up: %s. The planner splits the range while it has a quorum. "+
			"If this lasts, start the nodes that are down, or free space on that disk.", store.GetUnfit())
	case n.UnfitReason != "":
		add("node-unfit", "hawser job list", "is unfit: %s. New replicas avoid it. Check its disk, and the certificates and links of its peer port.", store.GetUnfit())
	case n.CatchingUp:
		lagging := v.loads[n.NodeId].GetLaggingRanges()
		add("node-catching-up", "hawser cluster status", "is catching up; ranges left: %d. Wait before you stop another node.", len(lagging)).
			RangeIds = firstRanges(lagging)
	case n.Alive:
	case !v.quorum: // nothing can be removed now
		add("node-down", "hawser node list", "does not answer. Start it.")
	case lost != 0:
		kind := "node-down"
		if !v.nodes.Get(n.NodeId).Started() {
			kind = "node-not-started"
		}
		add(kind, fmt.Sprintf("hawser range describe %d", lost), "does not answer. Start it. It cannot be removed while range %d has no quorum.", lost)
	case !v.nodes.Get(n.NodeId).Started():
		add("node-not-started", remove, "was added but has never started. Start it, or remove it.")
	case n.Replicas > 0 && repairAfter > 0 && settings.GetPlanner() && v.planner != nil:
		add("node-down", remove, "does not answer. After %s its replicas are rebuilt, if there is a spare node. Start it, or remove it if it is lost.", repairAfter)
	default:
		add("node-down", remove, "does not answer. Start it, or remove it if it is lost.")
	}
	disk := diskspace.Usage{Free: n.GetDiskFree(), FreeKnown: v.loads[n.NodeId].GetDiskFreeKnown(), Reserve: v.loads[n.NodeId].GetDiskReserve()}
	if disk.RejectsPuts() {
		add("disk-low", "hawser node list", "has less than %d MiB of free disk space and rejects the puts of its clients. Free space; see docs/troubleshooting.md.", disk.ReserveBytes()>>20)
	} else if store.GetFull() {
		add("disk-full", "hawser rebalance --dry-run", "has too little space to receive replicas. Enlarge its disk or quota, or add a node.")
	}
	if skew := time.Duration(n.GetClockSkewMs()) * time.Millisecond; skew.Abs() > clock.MaxSkew {
		direction := "ahead of"
		if skew < 0 {
			direction = "behind"
		}
		add("clock-skew", "hawser cluster status", "has a clock that is %v %s the cluster's. Check its time synchronization.", skew.Abs().Round(time.Second), direction)
	}
	corrupt := store.GetCorrupt()
	if store == nil {
		corrupt = v.loads[n.NodeId].GetCorruptReplicas()
	}
	if len(corrupt) > 0 {
		p := add("replicas-corrupt", "hawser job list", "has corrupt replicas: %d. The planner replaces them while their ranges have a quorum.", len(corrupt))
		for _, c := range corrupt[:min(len(corrupt), listedRanges)] {
			p.RangeIds = append(p.RangeIds, c.RangeId)
		}
	}
	return found
}
