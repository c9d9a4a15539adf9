package sequencer

import (
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/internal/access"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// subjects are the parts of the cluster's state other than revisions. Each judges the requests about its
// part, and proposes its own commands.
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
	policy         policy
	compaction     compaction
	holds          holds
	times          revisionTimes
	alarms         alarms
	backup         backupProgress
	version        clusterVersion
	membership     membership
	deferrals      deferrals
	following      following
	moves          moves
}

// load takes the state with which a term, or a new cluster, begins.
func (s *Sequencer) load(st *meta.State) {
	s.committed, s.proposed, s.speech.clusterID = st, st.Draft(), st.ClusterID
	s.bound.load(st.Bound)
	s.fence = fenceOf(st)
	c := &s.core
	s.subjects = subjects{
		registrations:  registrations{core: c, wakes: wakes{}},
		splits:         splits{core: c, waiting: splitting{}},
		merges:         merges{core: c},
		intents:        intents{core: c},
		fast:           fastRanges{core: c, marks: map[uint64]fastMark{}, inherited: st.FastRanges() != nil},
		leasing:        leasing{core: c, owners: newLeaseOwners(c)},
		authentication: authentication{core: c, history: access.PermitSince(st.Auth().Revision())},
		policy:         policy{core: c},
		compaction:     compaction{core: c},
		holds:          holds{core: c, table: tenancy.NewHoldTable(st.Holds)},
		times:          revisionTimes{core: c},
		alarms:         alarms{core: c},
		backup:         backupProgress{core: c},
		version:        clusterVersion{core: c},
		membership:     membership{core: c},
		deferrals:      deferrals{core: c, spans: map[deferralID]deferral{}},
		following:      following{core: c, release: s.release},
		moves:          moves{core: c},
	}
	s.registrations.load(st)
	s.leasing.load(st)
	if s.following.readOnly() {
		s.following.startAt(st.Bound)
	}
}

// fillCut gives a node's cut R, and what was committed since its last cut. A first cut gets it all.
func (s *Sequencer) fillCut(n *node, cut *placementpb.Cut) {
	st := s.committed
	cut.Revision, cut.Compacted = s.bound.revision(), st.Compacted
	s.following.lowerMarks(cut)
	if !cut.First && n.cut >= s.changes.urgent {
		return
	}
	cut.ClusterVersion = ifNew(&n.told.ClusterVersion, st.VersionRecord())
	cut.Backup = ifNew(&n.told.Backup, st.Backup())
	cut.Holds = ifNew(&n.told.Holds, st.Holds)
	cut.Policy = ifNew(&n.told.Policy, st.Policy())
	cut.Follow = ifNew(&n.told.Follow, st.Follow())
	cut.Nodes = ifNew(&n.told.Nodes, st.Members())
	if cut.First || !slices.Equal(n.told.Alarms.Alarms, st.Alarms()) {
		cut.Alarms = ifNew(&n.told.Alarms, st.Alarms().List())
	}
	if cut.First || s.authentication.replaced > n.cut {
		cut.Auth = st.Auth().Snapshot()
	} else {
		cut.AuthChanges = s.changes.auth.after(n.cut)
	}
	if !cut.First {
		cut.Floors = s.changes.floors.after(n.cut)
		return
	}
	cut.Floors, cut.Timeline = append(st.Floors().List(), st.FormerFloors...), st.Timeline
	for _, tenant := range slices.Sorted(maps.Keys(st.Moves)) {
		cut.Moves = append(cut.Moves, st.Moves[tenant])
	}
	if len(cut.Policy.Quotas)+len(cut.Policy.Limits) == 0 {
		cut.Policy = nil
	}
}

// ifNew returns an immutable value and notes it as told, or returns nil if it was told before.
func ifNew[T any](told **T, value *T) *T {
	if *told == value {
		return nil
	}
	*told = value
	return value
}
