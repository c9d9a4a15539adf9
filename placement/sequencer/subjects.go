package sequencer

import (
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// subjects are the parts of the cluster's state other than revisions. Each judges the requests about its
// part, proposes its own commands, and applies them once they are committed.
//
// A new subject needs a line in load, a case for its request in judgeServing and in refusal, and a line in
// fillCut if nodes keep a copy of it.
type subjects struct {
	registrations  registrations
	splits         splits
	merges         merges
	intents        intents
	fast           fastRanges
	leasing        leasing
	authentication authentication
	authChanges    authChanges
	policy         policy
	compaction     compaction
	floors         floors
	holds          holds
	times          revisionTimes
	alarms         alarms
	backup         backupProgress
	version        clusterVersion
	membership     membership
	operator       operator
	following      following
	moves          moves
}

// load takes the state with which a term, or a new cluster, begins, and connects the subjects.
func (s *Sequencer) load(st *meta.State) {
	s.speech.clusterID, s.bumpPending = st.ClusterID, st.BumpPending
	s.bound.load(st.Bound)
	s.fence = fenceOf(st)
	c, users := &s.core, &s.authentication
	s.subjects = subjects{
		registrations:  registrations{core: c, wakes: newWakes(s.cfg.WakeTicks), splits: &s.splits, fast: &s.fast},
		splits:         splits{core: c, waiting: splitting{ledgers: map[uint64]*ledger{}, after: s.cfg.SplitTicks}, users: users, registrations: &s.registrations, merges: &s.merges, deferrals: &s.deferrals},
		merges:         merges{core: c, registrations: &s.registrations, splits: &s.splits, leasing: &s.leasing, deferrals: &s.deferrals},
		intents:        intents{core: c, registrations: &s.registrations, fast: &s.fast},
		fast:           fastRanges{core: c, marks: map[uint64]fastMark{}, inherited: st.FastRanges() != nil},
		leasing:        leasing{core: c, alarms: &s.alarms, owners: newLeaseOwners(&s.policy, users)},
		authentication: newAuthentication(st.Auth()),
		authChanges:    authChanges{core: c, users: users, policy: &s.policy, compaction: &s.compaction, floors: &s.floors, leasing: &s.leasing, moves: &s.moves},
		policy:         policy{core: c, replicated: stored(st.Policy()), users: users},
		compaction:     compaction{core: c, proposed: st.Compacted, committed: st.Compacted, floors: &s.floors, holds: &s.holds, users: users, owners: &s.leasing.owners},
		floors:         newFloors(st.Floors(), st.FormerFloors),
		holds:          holds{core: c, replicated: stored(st.Holds), table: tenancy.NewHoldTable(st.Holds), users: users, floors: &s.floors, members: &s.membership},
		times:          revisionTimes{core: c, proposed: slices.Clone(st.Times), timeline: st.Timeline},
		alarms:         alarms{core: c, replicated: stored(st.Alarms()), noSpace: st.Alarms().NoSpace()},
		backup:         backupProgress{core: c, replicated: stored(st.Backup())},
		version:        clusterVersion{core: c, replicated: stored(st.VersionRecord()), endSession: s.endSession},
		membership:     membership{core: c, replicated: stored(st.Members()), users: users, alarms: &s.alarms, version: &s.version, endSession: s.endSession},
		operator:       operator{core: c, policy: &s.policy},
		moves:          moves{core: c, proposed: maps.Clone(st.Moves), committed: maps.Clone(st.Moves), users: users, authChanges: &s.authChanges, following: &s.following, leasing: &s.leasing},
		following: following{
			core: c, replicated: stored(st.Follow()), registrations: &s.registrations, leasing: &s.leasing, users: users, policy: &s.policy,
			compaction: &s.compaction, floors: &s.floors, alarms: &s.alarms, endSession: s.endSession, release: s.release,
		},
	}
	s.registrations.load(st)
	s.leasing.load(st)
	if s.following.readOnly() {
		s.following.startAt(st.Bound)
	}
}

// fillCut gives a node's cut R, and what the subjects have committed since its last cut. A first cut gets it all.
func (s *Sequencer) fillCut(n *node, cut *placementpb.Cut) {
	cut.Revision, cut.Compacted = s.bound.revision(), s.compaction.committed
	s.following.lowerMarks(cut)
	if !cut.First && n.cut >= s.changes.urgent {
		return
	}
	s.authentication.fill(cut, n.cut)
	cut.ClusterVersion = s.version.forCut(cut, n.cut)
	s.alarms.fill(cut, n.cut)
	cut.Backup = s.backup.forCut(cut, n.cut)
	cut.Holds = s.holds.forCut(cut, n.cut)
	s.policy.fill(cut, n.cut)
	s.floors.fill(cut, n.cut)
	cut.Follow = s.following.forCut(cut, n.cut)
	cut.Nodes = s.membership.forCut(cut, n.cut)
	if cut.First {
		cut.Timeline = s.times.timeline
		cut.Moves = s.moves.all()
	}
}
