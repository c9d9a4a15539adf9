package availability

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Reason says why something is unavailable. The values appear in JSON, metrics and the log.
type Reason string

// With the first three reasons nothing is served. With the others some ranges have no quorum.
const (
	// NoQuorum: a majority of the meta group's voters does not answer.
	NoQuorum Reason = "no-quorum"
	// NoSequencer: a majority answers, but no sequencer does.
	NoSequencer Reason = "no-sequencer"
	// Fenced: a new sequencer waits for its predecessor's ranges (R13).
	Fenced Reason = "fence"
	// NodesDown: a majority of the range's voters does not answer.
	NodesDown Reason = "nodes-down"
	// ReplicaCorrupt: the quorum needs a replica that is corrupt.
	ReplicaCorrupt Reason = "replica-corrupt"
	// ReplicaBehind: the quorum needs a replica that waits for a snapshot or for log entries.
	ReplicaBehind Reason = "replica-behind"
)

var (
	clusterReasons = []Reason{NoQuorum, NoSequencer, Fenced}
	rangeReasons   = []Reason{NodesDown, ReplicaCorrupt, ReplicaBehind}
)

// Reasons returns all reasons.
func Reasons() []Reason { return slices.Concat(clusterReasons, rangeReasons) }

// Outage is everything that is unavailable for one reason.
type Outage struct {
	Reason Reason
	// Ranges are the ranges concerned, and Nodes the members whose votes are missing. Both ascend.
	Ranges, Nodes []uint64
	// What, Why and Action are sentences for operators. They quote names and keys, and list only
	// the first few ranges.
	What, Why, Action string
}

// Report is the diagnosis of a survey.
type Report struct {
	// Outages has at most one entry for each reason. That of the whole cluster comes first.
	Outages []Outage
	// Fence is nil unless that outage has the reason Fenced. It has the new sequencer, and the ranges that it waits for, ascending.
	Fence *adminpb.FenceStatus
	// CatchingUp is true for the nodes that are known to be catching up.
	CatchingUp map[uint64]bool

	// lost are the ranges without a quorum, ascending by id.
	lost []RangeState
}

// Diagnose returns what is unavailable.
func (s Survey) Diagnose() (r Report) {
	r.CatchingUp = s.catchingUp()
	if !s.Serving {
		var o Outage
		if o, r.Fence = s.fenceOutage(); r.Fence == nil {
			o = s.sequencerOutage()
		}
		r.Outages = append(r.Outages, o)
	}
	for x := range s.RangeStates() {
		if x.Reason() != "" {
			r.lost = append(r.lost, x)
		}
	}
	slices.SortFunc(r.lost, func(a, b RangeState) int { return cmp.Compare(a.Desc.RangeId, b.Desc.RangeId) })
	for _, reason := range rangeReasons {
		if lost := slices.DeleteFunc(slices.Clone(r.lost), func(x RangeState) bool { return x.Reason() != reason }); len(lost) > 0 {
			o := s.outageOf(reason, lost)
			o.What = fmt.Sprintf("No quorum in %d of %d ranges: %s.", len(lost), len(s.Ranges), rangeList(lost))
			r.Outages = append(r.Outages, o)
		}
	}
	return r
}

// answerTo returns the lost ranges as they concern one node or proxy.
func (r Report) answerTo(node uint64) *placementpb.OutagesResponse {
	resp := &placementpb.OutagesResponse{}
	for _, x := range r.lost {
		resp.Unavailable = append(resp.Unavailable, x.Desc.RangeId)
		if x.excuses(node) {
			resp.Excused = append(resp.Excused, x.Desc.RangeId)
		}
	}
	return resp
}

// sequencerOutage explains a sequencer that is silent, and has no fence.
func (s Survey) sequencerOutage() Outage {
	voters := s.MetaVoters
	if len(voters) == 0 {
		voters = placementpb.NonLearners(s.Members.GetNodes())
	}
	down := slices.DeleteFunc(slices.Sorted(slices.Values(voters)), func(node uint64) bool { return s.Loads[node] != nil })
	o := Outage{Reason: NoQuorum, Nodes: down, What: "This server cannot reach a sequencer, so its writes and linearizable reads fail."}
	up, guessed := len(voters)-len(down), len(s.MetaVoters) == 0 && len(voters) > placementpb.MaxMetaVoters
	if guessed && up > placementpb.MaxMetaVoters/2 || up > len(voters)/2 || len(down) == 0 {
		o.Reason = NoSequencer
		o.Why = fmt.Sprintf("%d of the meta group's %d voters answer, so they are electing one, or links between the servers are cut.", up, len(voters))
		if guessed {
			o.Why = fmt.Sprintf("%d of %d members answer. This server does not know which of them are meta voters; ask a member.", up, len(voters))
		}
		o.Action = "If this lasts, check the network between the peer ports, and the nodes' disks and logs."
		return o
	}
	o.Why = fmt.Sprintf("The meta group has no quorum: no answer from %s.", s.nodeList(down))
	o.Action = "Start the nodes that are down, or repair the network. If a majority is lost for good, see 'hawser recover --help'."
	return o
}

// fenceOutage explains the fence that a node reports. The fence is nil if none does.
func (s Survey) fenceOutage() (Outage, *adminpb.FenceStatus) {
	for _, node := range slices.Sorted(maps.Keys(s.Loads)) {
		reported := s.Loads[node].Fence
		if len(reported.GetRanges()) == 0 {
			continue
		}
		f := &adminpb.FenceStatus{SequencerNodeId: node, PredecessorNodeId: reported.Predecessor}
		open := slices.Collect(s.statesOf(reported.Ranges))
		for _, x := range open {
			f.RangeIds = append(f.RangeIds, x.Desc.RangeId)
		}
		// The ranges that have a quorum are about to elect a leader.
		if lost := slices.DeleteFunc(slices.Clone(open), func(x RangeState) bool { return x.Reason() == "" }); len(lost) > 0 {
			open = lost
		}
		o, predecessor := s.outageOf(Fenced, open), s.Members.Label(f.PredecessorNodeId)
		o.What = fmt.Sprintf("Nothing is served: the new sequencer on %s waits for its predecessor on %s, or for a new leader in %s.",
			s.Members.Label(node), predecessor, rangeList(open))
		o.Action += " To keep one range from stopping the others again, run 'hawser cluster set fast-ranges=off' afterwards."
		if !slices.Contains(o.Nodes, f.PredecessorNodeId) {
			o.Action = fmt.Sprintf("Check that %s reaches the new sequencer. %s", predecessor, o.Action)
		}
		return o, f
	}
	return Outage{}, nil
}

// outageOf says which votes some ranges lack, and how to get them back. It leaves What empty.
func (s Survey) outageOf(reason Reason, ranges []RangeState) Outage {
	o := Outage{Reason: reason}
	var missing missingVotes
	for _, x := range ranges {
		o.Ranges = append(o.Ranges, x.Desc.RangeId)
		missing.add(x)
	}
	o.Nodes = union(union(slices.Clone(missing.down), missing.corrupt), missing.behind)
	ifGone := "see 'hawser recover --help'."
	if reason != Fenced && len(ranges) > 0 { // A range's recovery needs a sequencer that serves.
		ifGone = fmt.Sprintf("'hawser range recover %d' brings that range back while the others serve.", ranges[0].Desc.RangeId)
	}
	o.Why, o.Action = s.why(missing), s.action(missing, ifGone)
	return o
}
