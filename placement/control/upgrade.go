package control

import (
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Upgrade raises the cluster version above placementpb.MinVersion, while the cluster serves. An attempt has three steps:
//
//  1. Every member answers a probe. Nothing has changed yet, so an attempt that meets a dead
//     or old member leaves all nodes able to roll back.
//  2. Every member raises its data directory, which an older release then refuses to open.
//  3. The version is proposed. No member can have rolled back since it stated its support.
//
// Only a repeated request begins step 2, so an abandoned attempt changes nothing.
type Upgrade struct {
	view    *view
	cluster Cluster

	// step is what cuts ask of the nodes, nil without an attempt. It is immutable.
	step *placementpb.UpgradeStep
	// attempts counts those of this term; age is the ticks since the step began.
	attempts uint64
	age      int
}

// Support is what a node has said of versions in its newest session; zero without one.
type Support struct {
	Max, Stored placementpb.Version
	// Attempt is the newest one that it has answered.
	Attempt uint64
}

// Lacks reports whether the node is known not to support a version.
func (v Support) Lacks(version placementpb.Version) bool { return v.Max != 0 && v.Max < version }

// Session is the newest session of a node or of a standalone proxy.
type Session struct {
	NodeID       uint64
	Proxy, Ended bool
	Support
	// Number is 0 before the node's first session.
	Number uint64
}

// Step returns what cuts ask of the nodes, or nil.
func (u *Upgrade) Step() *placementpb.UpgradeStep { return u.step }

// ask sends all nodes a step of the newest attempt.
func (u *Upgrade) ask(prepare placementpb.Version) {
	u.step, u.age = &placementpb.UpgradeStep{Attempt: u.attempts, Prepare: uint32(prepare)}, 0
	u.cluster.AnnounceUpgrade()
}

func (u *Upgrade) propose(version placementpb.Version) {
	u.cluster.ProposeVersion(version)
	u.step = nil
}

// tick ages the attempt. One that has timed out stays for as long again, so that all who
// repeat their requests hear why.
func (u *Upgrade) tick() {
	if u.age++; u.age >= 2*u.view.cfg.UpgradeTicks {
		u.step = nil
	}
}

// attempt takes the next step towards a version, and returns the members that prevent it. Without
// any, the raise is proposed or under way.
func (u *Upgrade) attempt(version placementpb.Version) []*placementpb.UpgradeBlocker {
	if u.view.records().ProposedVersion >= version {
		return nil
	}
	old := u.blockers(placementpb.UpgradeObstacle_UPGRADE_OBSTACLE_OLD_RELEASE,
		func(v Support) bool { return v.Lacks(version) })
	if old = append(old, u.outdatedProxies(version)...); len(old) > 0 {
		u.step = nil
		return old
	}
	waiting := u.unprepared(version)
	if len(waiting) == 0 {
		u.propose(version)
		return nil
	}
	if u.step == nil {
		u.attempts++
		u.ask(0)
	}
	silent := u.blockers(placementpb.UpgradeObstacle_UPGRADE_OBSTACLE_UNREACHABLE,
		func(v Support) bool { return v.Attempt != u.attempts })
	switch {
	case len(silent) > 0:
		waiting = silent
	case placementpb.Version(u.step.Prepare) < version:
		u.ask(version)
	}
	if u.age >= u.view.cfg.UpgradeTicks {
		return waiting
	}
	return nil
}

// outdatedProxies returns the standalone proxies that the version would shut out.
func (u *Upgrade) outdatedProxies(version placementpb.Version) (blockers []*placementpb.UpgradeBlocker) {
	for _, n := range u.cluster.Sessions() {
		if n.Proxy && !n.Ended && n.Lacks(version) {
			blockers = append(blockers, &placementpb.UpgradeBlocker{
				NodeId: n.NodeID, Obstacle: placementpb.UpgradeObstacle_UPGRADE_OBSTACLE_OLD_RELEASE, Proxy: true})
		}
	}
	return blockers
}

// unprepared returns the members whose data directories are not known to be at the version.
func (u *Upgrade) unprepared(version placementpb.Version) []*placementpb.UpgradeBlocker {
	return u.blockers(placementpb.UpgradeObstacle_UPGRADE_OBSTACLE_NOT_PREPARED,
		func(v Support) bool { return v.Stored < version })
}

// blockers returns the members that have the obstacle.
func (u *Upgrade) blockers(obstacle placementpb.UpgradeObstacle, has func(Support) bool) (blockers []*placementpb.UpgradeBlocker) {
	sessions := u.cluster.Sessions()
	for _, m := range u.view.records().Proposed.Nodes {
		var support Support
		if i := slices.IndexFunc(sessions, func(n Session) bool { return n.NodeID == m.NodeId }); i >= 0 {
			support = sessions[i].Support
		}
		if has(support) {
			blockers = append(blockers, &placementpb.UpgradeBlocker{NodeId: m.NodeId, Name: m.Name, Obstacle: obstacle})
		}
	}
	return blockers
}

// RaiseIfPrepared raises the version unasked as far as no member can roll back anyway. New data
// directories begin raised, so this starts new clusters at the newest version. It also
// completes an attempt whose caller or sequencer has gone.
func (u *Upgrade) RaiseIfPrepared() {
	if !u.cluster.Serving() {
		return
	}
	for version := placementpb.MaxVersion; version > u.view.records().ProposedVersion; version-- {
		if u.prepared(version) {
			u.propose(version)
			return
		}
	}
}

// prepared reports whether the data directories of a majority are at the version, and the other members
// have never started. A new cluster does not wait for those.
func (u *Upgrade) prepared(version placementpb.Version) bool {
	if len(u.view.records().Proposed.Nodes) == 0 {
		// A node that began alone is not on record before it registers.
		sessions := u.cluster.Sessions()
		return slices.ContainsFunc(sessions, func(n Session) bool { return !n.Proxy }) &&
			!slices.ContainsFunc(sessions, func(n Session) bool { return n.Stored < version })
	}
	members, sessions := u.view.records().Proposed, u.cluster.Sessions()
	unprepared := u.unprepared(version)
	hasStarted := func(b *placementpb.UpgradeBlocker) bool {
		return members.Get(b.NodeId).Started() ||
			slices.ContainsFunc(sessions, func(n Session) bool { return n.NodeID == b.NodeId && n.Max != 0 })
	}
	return len(members.Nodes)-len(unprepared) >= quorum(len(members.Nodes)) && !slices.ContainsFunc(unprepared, hasStarted)
}

// Ask raises the version on request. It succeeds once the version is committed.
func (u *Upgrade) Ask(r *placementpb.UpgradeRequest) *placementpb.UpgradeResult {
	result := &placementpb.UpgradeResult{Id: r.Id}
	switch version := placementpb.Version(r.Version); {
	case version > placementpb.MaxVersion:
		result.Refused, result.Reason = true, placementpb.RefusalReason_REFUSAL_REASON_INVALID
	case version > u.view.records().CommittedVersion:
		result.Refused, result.Reason = true, placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING
		if result.Blockers = u.attempt(version); len(result.Blockers) > 0 {
			result.Reason = placementpb.RefusalReason_REFUSAL_REASON_CLUSTER_VERSION
		}
	}
	return result
}
