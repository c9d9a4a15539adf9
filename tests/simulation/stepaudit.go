package simulation

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/raftlog"
)

// viewLag is how much older than its entry the facts may be on which the sequencer has chosen a step.
const viewLag = 3 * tickInterval

// stepAudit checks that every step of a range's replicas is safe (R12): it lowers nothing that the range survives,
// and begins no copy to a node that the range's rule forbids or whose disk is full. A step cannot be taken back once
// its intent is committed, so it is judged then, by any facts that the sequencer may have had when it chose the step.
type stepAudit struct {
	w *world
	// applied is the newest index of the meta log that any node has applied. appended has when each later one was first written.
	applied  uint64
	appended map[uint64]time.Duration
	// touched: the rows since the last applied index change ranges or members. unseen has when the entries of such
	// rows were appended, until their state has been read.
	touched bool
	unseen  []time.Duration
	// views are the members, rules and cluster versions, the oldest first.
	views []view
	// judged has the replica set version that ends each range's last intent.
	judged map[uint64]uint64
	// absent are the members that a sequencer last announced as such, and missed has when each last was among them.
	absent []uint64
	missed map[uint64]time.Duration
	// corrupt has the range and replica ids that nodes have reported, and corruptOn those nodes.
	corrupt   map[[2]uint64]bool
	corruptOn map[uint64]bool
	// roomless has the members whose last reports showed no free space.
	roomless map[uint64]fullReport
	// consents are the requests with which an operator has accepted fewer failures.
	consents []*placementpb.PlacementRequest
}

type view struct {
	*placementpb.NodeList
	version placementpb.Version
	// replaced is when the next one was committed, or 0.
	replaced time.Duration
}

// fullReport is the first report of a full disk that the sequencer of an epoch got.
type fullReport struct {
	epoch uint64
	at    time.Duration
}

func newStepAudit(w *world) stepAudit {
	return stepAudit{
		w: w, appended: map[uint64]time.Duration{}, judged: map[uint64]uint64{}, missed: map[uint64]time.Duration{},
		corrupt: map[[2]uint64]bool{}, corruptOn: map[uint64]bool{}, roomless: map[uint64]fullReport{},
	}
}

// placementRows are the kinds of rows in the meta state that have ranges, members, and the members' header.
const placementRows = "rmc"

// writing takes a row that a node is about to commit.
func (a *stepAudit) writing(n *simNode, key, value []byte) error {
	group, kind, ok := splitGroupKey(key)
	if !ok || group != durable.MetaGroupID || n.peers == nil {
		return nil
	}
	switch rest := key[groupKindAt+1:]; kind {
	case durable.KindLog:
		index := binary.BigEndian.Uint64(rest)
		if _, seen := a.appended[index]; !seen && index > a.applied {
			a.appended[index] = a.w.time.now
		}
	case durable.KindState:
		a.touched = a.touched || len(rest) > 0 && strings.IndexByte(placementRows, rest[0]) >= 0
	case durable.KindApplied:
		applied, err := raftlog.DecodeApplied(key, value)
		a.applying(n, applied.Index)
		return err
	}
	return nil
}

// applying has the meta state read after the round, if the node is the first to change ranges or members in it.
func (a *stepAudit) applying(n *simNode, index uint64) {
	if index > a.applied {
		if a.touched {
			a.unseen = append(a.unseen, a.appended[a.applied+1])
		}
		if len(a.unseen) > 0 {
			n.peers.audit.claim(a.observe)
		}
		a.applied = index
		maps.DeleteFunc(a.appended, func(i uint64, _ time.Duration) bool { return i <= index })
	}
	a.touched = false
}

// sent takes a message of a sequencer.
func (a *stepAudit) sent(m *placementpb.FromSequencer) {
	if h := m.GetHeartbeat(); h != nil {
		for _, id := range a.absent {
			a.missed[id] = a.w.time.now
		}
		a.absent = h.Absent
	}
}

// arrives takes a message that a server's sequencer is about to get.
func (a *stepAudit) arrives(at *simNode, from uint64, m *placementpb.ToSequencer) {
	if r := m.GetPlacement(); slices.Contains(r.GetAccepted(), string(risk.AllowFewerFailures)) {
		a.consents = append(a.consents, r)
	}
	report := m.GetStoreReport()
	if report == nil {
		return
	}
	for _, ref := range report.Corrupt {
		a.corrupt[[2]uint64{ref.RangeId, ref.ReplicaId}] = true
		a.corruptOn[from] = true
	}
	if !report.DiskFreeKnown || report.DiskFree >= report.DiskReserve {
		delete(a.roomless, from)
	} else if s := at.core.Placement.Stats(); s.Phase == "serving" && s.Epoch > a.roomless[from].epoch {
		a.roomless[from] = fullReport{s.Epoch, a.w.time.now}
	}
}

// observe judges the new intents in the newest meta state.
func (a *stepAudit) observe(state *meta.State) error {
	if len(a.unseen) == 0 {
		return nil
	}
	since := slices.Min(a.unseen) - viewLag
	a.unseen = nil
	newest := view{NodeList: state.Members(), version: state.Version()}
	if last := len(a.views) - 1; last < 0 {
		a.views = []view{newest}
	} else if a.views[last].version != newest.version || !proto.Equal(a.views[last].NodeList, newest.NodeList) {
		a.views[last].replaced = a.w.time.now
		a.views = append(a.views, newest)
	}
	for _, r := range state.Ranges() {
		if r.Intent == nil || r.Intent.Version < a.judged[r.Desc.RangeId] {
			continue
		}
		a.judged[r.Desc.RangeId] = r.Intent.Version + 1
		after, err := r.Desc.After(r.Intent.Change)
		if err == nil {
			err = a.judge(step{r.Desc, after, r.Intent.Change, since})
		}
		if err != nil {
			return fmt.Errorf("an unsafe step: %v of %v %w; the members are %v", r.Intent.Change, r.Desc, err, describeMembers(state.Members()))
		}
	}
	return nil
}

// step is a change of a range's replicas.
type step struct {
	before, after *rangepb.RangeDescriptor
	change        *rangepb.ReplicaChange
	// since is the earliest time whose facts may have led to it.
	since time.Duration
}

// judge accepts a step that is safe under one of the views. Otherwise it objects by the oldest.
func (a *stepAudit) judge(s step) (objection error) {
	for _, v := range slices.Backward(a.views) {
		if v.replaced != 0 && v.replaced < s.since {
			break
		}
		if s.change.Kind == rangepb.ReplicaChange_KIND_ADD_LEARNER {
			objection = a.checkCopy(s, v.NodeList)
		} else {
			objection = a.checkSurvival(s, v)
		}
		if objection == nil {
			break
		}
	}
	return objection
}

// checkCopy checks the destination of a new replica.
func (a *stepAudit) checkCopy(s step, members *placementpb.NodeList) error {
	to := s.change.NodeId
	if full, ok := a.roomless[to]; ok && full.epoch == a.w.sightings.epoch && full.at < s.since {
		return fmt.Errorf("begins a copy to a disk that has been full for %v", a.w.time.now-full.at)
	}
	rule := demandOn(s.before, members).rule
	// A lost replica that breaks the rule already is better rebuilt than missing.
	wasBroken := s.change.Reason == rangepb.MoveReason_MOVE_REASON_NODE_DOWN && !rule.Admits(members.Get(s.before.Replica(s.change.Replaces).GetNodeId()))
	if !rule.Admits(members.Get(to)) && !wasBroken {
		return fmt.Errorf("puts a replica where the rule %v admits none", rule)
	}
	return nil
}

// checkSurvival compares what the range survives before and after a step. Any of the replicas in doubt may have counted as failed.
func (a *stepAudit) checkSurvival(s step, v view) (objection error) {
	doubtful, baseline, members := a.doubtfulNodes(s), s.baseline(), v.NodeList
	for chosen := range 1 << len(doubtful) {
		var failed []uint64
		for i, node := range doubtful {
			if chosen&(1<<i) != 0 {
				failed = append(failed, node)
			}
		}
		before, after := survivalOf(baseline, members, failed), survivalOf(s.after, members, failed)
		if after.nodes >= before.nodes && (after.zones >= before.zones || s.cannotKeepZones(v)) {
			return nil
		}
		objection = cmp.Or(objection, fmt.Errorf("lowers the failures that it survives from %v to %v", before, after))
	}
	if a.keepsWhatItsDrainFound(s, members) {
		return nil
	}
	if a.isAccepted(s, members) {
		a.w.stats.Sightings[acceptedRisk]++
		return nil
	}
	return objection
}

// baseline returns the replicas with which those after the step are compared. The extra vote of a move without a
// joint configuration is only on loan.
func (s step) baseline() *rangepb.RangeDescriptor {
	baseline := proto.CloneOf(s.before)
	if incoming, old := baseline.Move(); incoming != nil && !incoming.Joint && !old.Learner {
		incoming.Learner = true
	}
	return baseline
}

// doubtfulNodes returns those whose replicas may be lost or corrupt, for all that the sequencer knows.
func (a *stepAudit) doubtfulNodes(s step) (nodes []uint64) {
	incoming, old := s.before.Move()
	for _, r := range s.before.Replicas {
		missedAt, missed := a.missed[r.NodeId]
		// A member that answers is lost too, if its disk stalls or takes no copies for long enough.
		unfit := r == old && incoming.Reason == rangepb.MoveReason_MOVE_REASON_NODE_DOWN || a.w.member(r.NodeId).handicap != noHandicap
		// The right half of a split inherits the repair of a replica that has stopped before the split, under new ids.
		inherited := r == old && incoming.Reason == rangepb.MoveReason_MOVE_REASON_CORRUPT && a.corruptOn[r.NodeId]
		corrupt := inherited || a.corrupt[[2]uint64{s.before.RangeId, r.ReplicaId}]
		if slices.Contains(a.absent, r.NodeId) || missed && missedAt >= s.since || unfit || corrupt {
			nodes = append(nodes, r.NodeId)
		}
	}
	return nodes
}

// cannotKeepZones reports whether the step is a promotion that no joint configuration covers: one towards a higher
// number of replicas, or that of a move below cluster version 8. Four voters in three zones do not survive every zone.
func (s step) cannotKeepZones(v view) bool {
	if s.change.Kind != rangepb.ReplicaChange_KIND_PROMOTE {
		return false
	}
	incoming, _ := s.before.Move()
	if incoming.GetNodeId() == s.change.NodeId {
		return v.version < placementpb.RulesVersion
	}
	return len(s.before.Voters()) < demandOn(s.before, v.NodeList).replicas
}

// keepsWhatItsDrainFound reports whether a step of a drain leaves the range no worse than it was when the drain was
// asked for. Such a drain has needed no consent, although members may have registered their zones since.
func (a *stepAudit) keepsWhatItsDrainFound(s step, members *placementpb.NodeList) bool {
	incoming, old := s.before.Move()
	if incoming.GetReason() != rangepb.MoveReason_MOVE_REASON_DRAIN || !members.Get(old.NodeId).GetDraining() {
		return false
	}
	for _, v := range slices.Backward(a.views) {
		if !v.Get(old.NodeId).GetDraining() {
			found := survivalOf(s.baseline(), v.NodeList, nil)
			after := survivalOf(s.after, members, nil)
			return after.nodes >= found.nodes && after.zones >= found.zones
		}
	}
	return false
}

// isAccepted reports whether an operator has asked for what the step costs.
func (a *stepAudit) isAccepted(s step, members *placementpb.NodeList) bool {
	if slices.ContainsFunc(s.before.Voters(), func(r *rangepb.Replica) bool { return !members.Get(r.NodeId).GetRole().Votes() }) {
		return true // That member is being removed.
	}
	incoming, old := s.before.Move()
	want := demandOn(s.before, members)
	if s.change.Kind == rangepb.ReplicaChange_KIND_DEMOTE && len(s.baseline().Voters()) > want.replicas {
		return true // The number of replicas is lower now.
	}
	return incoming != nil && slices.ContainsFunc(a.consents, func(r *placementpb.PlacementRequest) bool {
		switch r.Action {
		case placementpb.PlacementRequest_ACTION_MOVE:
			return incoming.Reason == rangepb.MoveReason_MOVE_REASON_REQUESTED && r.NodeId == old.NodeId && r.TargetNodeId == incoming.NodeId
		case placementpb.PlacementRequest_ACTION_DRAIN:
			return incoming.Reason == rangepb.MoveReason_MOVE_REASON_DRAIN && r.NodeId == old.NodeId
		}
		// A rule or a label has sent the replica away, or a label has put one of the nodes into another zone.
		return !want.rule.Admits(members.Get(old.NodeId)) || incoming.Reason == rangepb.MoveReason_MOVE_REASON_RULE || s.before.ReplicaOn(r.NodeId) != nil
	})
}
