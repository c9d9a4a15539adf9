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
// A subject's type begins with what it uses. First come the sequencer's shared parts, such as the proposals and
// the directory. Then comes one interface for each other subject that it calls, with only the methods that it
// calls, and likewise for the Sequencer and the controller. The field controlled is the controller's copy of
// the directory.
//
// A new subject needs a statement in wireSubjects, a case for its request in judgeServing and in refusal, and a
// line in fillCut if nodes keep a copy of it.
type subjects struct {
	registrations  registrations
	splits         splits
	merges         merges
	recoveries     recoveries
	intents        intents
	fast           fastRanges
	leasing        leasing
	authentication authentication
	policy         policy
	proxyList      proxyList
	compaction     compaction
	holds          holds
	times          revisionTimes
	alarms         alarms
	backup         backupProgress
	version        clusterVersion
	upgrade        upgrade
	membership     membership
	deferrals      deferrals
	following      following
	moves          moves
}

// load takes the state with which a term, or a new cluster, begins.
func (s *Sequencer) load(st *meta.State) {
	s.states = states{committed: st, proposed: st.Draft()}
	s.drafter = drafter{proposed: s.proposed, proposals: &s.proposals, changes: &s.changes}
	s.speech.clusterID = st.ClusterID
	s.bound.load(st.Bound)
	s.fence = fenceOf(st)
	s.wireSubjects()
	s.registrations.load(st)
	s.leasing.load(st, s.cfg.Leases)
	if s.following.readOnly() {
		s.following.startAt(st.Bound)
	}
}

// wireSubjects replaces every subject with a new one, and gives each what it declares.
func (s *Sequencer) wireSubjects() {
	s.registrations = registrations{
		proposals: &s.proposals, speech: &s.speech, changes: &s.changes, directory: &s.directory, sessions: &s.sessions,
		sequencer: s, controlled: &s.control.Directory, fast: &s.fast, splits: &s.splits,
		wakeTicks: s.cfg.WakeTicks, wakes: wakes{},
	}
	s.splits = splits{
		proposals: &s.proposals, speech: &s.speech, changes: &s.changes, directory: &s.directory, sessions: &s.sessions, leaders: &s.leaders,
		controlled: &s.control.Directory, authentication: &s.authentication, deferrals: &s.deferrals, merges: &s.merges, registrations: &s.registrations,
		splitTicks: s.cfg.SplitTicks, waiting: splitting{},
	}
	s.merges = merges{
		proposals: &s.proposals, speech: &s.speech, changes: &s.changes, directory: &s.directory, sessions: &s.sessions, leaders: &s.leaders,
		sequencer: s, controlled: &s.control.Directory, deferrals: &s.deferrals, leasing: &s.leasing, registrations: &s.registrations, splits: &s.splits,
	}
	s.recoveries = recoveries{
		states: s.states, proposals: &s.proposals, speech: &s.speech, changes: &s.changes, directory: &s.directory, bound: &s.bound,
		control: s.control, controlled: &s.control.Directory, authentication: &s.authentication, following: &s.following,
		fast: &s.fast, leasing: &s.leasing, splits: &s.splits, registrations: &s.registrations,
	}
	s.intents = intents{
		proposals: &s.proposals, speech: &s.speech, changes: &s.changes, directory: &s.directory, leaders: &s.leaders,
		controlled: &s.control.Directory, fast: &s.fast, registrations: &s.registrations,
		wakeTicks: s.cfg.WakeTicks,
	}
	s.fast = fastRanges{
		proposals: &s.proposals, speech: &s.speech, directory: &s.directory,
		control: s.control, controlled: &s.control.Directory,
		marks: map[uint64]fastMark{}, inherited: s.committed.FastRanges() != nil,
	}
	s.leasing = leasing{
		proposals: &s.proposals, speech: &s.speech, directory: &s.directory, sessions: &s.sessions, leaders: &s.leaders, bound: &s.bound,
		control: s.control, alarms: &s.alarms, authentication: &s.authentication,
		electionMillis: int64(s.cfg.ElectionTicks) * s.cfg.TickMillis, owners: newLeaseOwners(s.states),
	}
	s.authentication = authentication{
		states: s.states, drafter: &s.drafter, proposals: &s.proposals, speech: &s.speech, changes: &s.changes, bound: &s.bound,
		leasing: &s.leasing, moves: &s.moves,
		newSecret: s.cfg.NewSecret, history: access.PermitSince(s.committed.Auth().Revision()),
	}
	s.policy = policy{states: s.states, drafter: &s.drafter, authentication: &s.authentication}
	s.proxyList = proxyList{states: s.states, drafter: &s.drafter, changes: &s.changes, authentication: &s.authentication}
	s.compaction = compaction{
		states: s.states, drafter: &s.drafter, proposals: &s.proposals, speech: &s.speech, changes: &s.changes, bound: &s.bound,
		authentication: &s.authentication, holds: &s.holds,
	}
	s.holds = holds{
		states: s.states, drafter: &s.drafter, bound: &s.bound,
		membership: &s.membership,
		tickMillis: s.cfg.TickMillis, table: tenancy.NewHoldTable(s.committed.Holds),
	}
	s.times = revisionTimes{
		states: s.states, drafter: &s.drafter, proposals: &s.proposals, speech: &s.speech, bound: &s.bound,
		unixMillis: s.cfg.UnixMillis,
	}
	s.alarms = alarms{states: s.states, drafter: &s.drafter, speech: &s.speech}
	s.backup = backupProgress{states: s.states, drafter: &s.drafter, speech: &s.speech}
	s.version = clusterVersion{
		states: s.states, drafter: &s.drafter,
		sequencer: s,
		newSecret: s.cfg.NewSecret,
	}
	s.upgrade = upgrade{
		states: s.states, speech: &s.speech, changes: &s.changes, sessions: &s.sessions,
		membership: &s.membership, version: &s.version,
		stepTicks: max(int(upgradeStepMillis/s.cfg.TickMillis), s.cfg.ElectionTicks),
	}
	s.membership = membership{
		states: s.states, drafter: &s.drafter, speech: &s.speech,
		sequencer: s, control: s.control, presence: &s.control.Presence, alarms: &s.alarms, authentication: &s.authentication, version: &s.version,
	}
	s.deferrals = deferrals{electionTicks: s.cfg.ElectionTicks, spans: map[deferralID]deferral{}}
	s.following = following{
		states: s.states, bound: &s.bound, drafter: &s.drafter, proposals: &s.proposals, speech: &s.speech, changes: &s.changes, directory: &s.directory, leaders: &s.leaders,
		sequencer: s, alarms: &s.alarms, authentication: &s.authentication, compaction: &s.compaction, registrations: &s.registrations, leasing: &s.leasing,
		keepFirstRevision: s.cfg.KeepFirstRevision,
	}
	s.moves = moves{
		states: s.states, proposals: &s.proposals, speech: &s.speech, bound: &s.bound,
		authentication: &s.authentication, following: &s.following, leasing: &s.leasing,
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
	cut.Upgrade = ifNew(&n.told.Upgrade, s.upgrade.step)
	cut.Backup = ifNew(&n.told.Backup, st.Backup())
	cut.Holds = ifNew(&n.told.Holds, st.Holds)
	cut.Recoveries = ifNew(&n.told.Recoveries, st.Recoveries)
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
		cut.Proxies = s.changes.proxies.after(n.cut)
		return
	}
	if len(st.Proxies) > 0 {
		cut.Proxies = []*placementpb.ProxyChange{{Set: st.Proxies}}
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
