package sequencer

import (
	"cmp"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// upgradeStepMillis is how long members have for each step of an upgrade before they are named as blockers.
const upgradeStepMillis = 3000

// upgrade raises the cluster version while the cluster serves. An attempt has three steps:
//
//  1. Every member answers a probe. Nothing has changed yet, so an attempt that meets a dead
//     or old member leaves all nodes able to roll back.
//  2. Every member raises its data directory, which an older release then refuses to open.
//  3. The version is proposed. No member can have rolled back since it stated its support.
//
// Only a repeated request begins the next step, so an abandoned attempt goes no further. Nothing of an attempt
// is stored: the next sequencer begins with step 1.
type upgrade struct {
	states
	speech   *speech
	changes  *changes
	sessions *sessions

	membership interface{ isProxy(n *node) bool }
	version    interface {
		reached(version placementpb.Version) bool
		raise(version placementpb.Version)
	}

	stepTicks int

	upgradeProgress
}

// upgradeProgress is how far the attempts of one term have come.
type upgradeProgress struct {
	// step is what cuts ask of the nodes, or nil without an attempt. It is immutable.
	step *placementpb.UpgradeStep
	// attempts counts those of this term. age is the ticks since the step began.
	attempts uint64
	age      int
}

// asked answers a request to upgrade. It is refused as NOT_SERVING, and so repeated, until the version is
// committed or something blocks it. Success follows the cut with the version.
func (u *upgrade) asked(n *node, r *placementpb.UpgradeRequest) {
	result := &placementpb.UpgradeResult{Id: r.Id}
	switch version := placementpb.Version(r.Version); {
	case version > placementpb.MaxVersion:
		result.Refused, result.Reason = true, placementpb.RefusalReason_REFUSAL_REASON_INVALID
	case !u.version.reached(version):
		result.Refused, result.Reason = true, placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING
		if result.Blockers = u.advance(version); len(result.Blockers) > 0 {
			result.Reason = placementpb.RefusalReason_REFUSAL_REASON_CLUSTER_VERSION
		}
	}
	u.speech.replyInOrder(n, u.speech.to(n, &placementpb.FromSequencer_Upgrade{Upgrade: result}), 0)
}

// advance takes the next step towards a version, and returns the servers that prevent it. Without
// any, the raise is under way.
func (u *upgrade) advance(version placementpb.Version) []*placementpb.UpgradeBlocker {
	if u.proposed.Version() >= version {
		return nil
	}
	if old := u.outdated(version); len(old) > 0 {
		u.step = nil
		return old
	}
	if u.step == nil {
		u.attempts++
		u.announce(0)
	}
	awaited := u.members(placementpb.UpgradeObstacle_UPGRADE_OBSTACLE_UNREACHABLE, func(n *node) bool {
		return n.versionReport.GetAttempt() != u.attempts
	})
	if len(awaited) == 0 {
		if placementpb.Version(u.step.Prepare) < version {
			u.announce(version)
		}
		awaited = u.members(placementpb.UpgradeObstacle_UPGRADE_OBSTACLE_NOT_PREPARED, func(n *node) bool {
			return placementpb.Version(n.versionReport.GetStoredVersion()) < version
		})
	}
	switch {
	case len(awaited) == 0:
		u.step = nil
		u.version.raise(version)
	case u.age >= u.stepTicks:
		return awaited
	}
	return nil
}

// announce sends all nodes a step of the newest attempt. prepare is 0 for the probe.
func (u *upgrade) announce(prepare placementpb.Version) {
	u.step, u.age = &placementpb.UpgradeStep{Attempt: u.attempts, Prepare: uint32(prepare)}, 0
	u.changes.publish()
}

// tick ages the attempt. One that has timed out stays for as long again, so that all who
// repeat their requests hear why.
func (u *upgrade) tick() {
	if u.age++; u.age >= 2*u.stepTicks {
		u.step = nil
	}
}

// outdated returns the members and the connected standalone proxies that the version would shut out.
func (u *upgrade) outdated(version placementpb.Version) []*placementpb.UpgradeBlocker {
	const obstacle = placementpb.UpgradeObstacle_UPGRADE_OBSTACLE_OLD_RELEASE
	blockers := u.members(obstacle, func(n *node) bool { return n.lacks(version) })
	for _, n := range u.sessions.order {
		if u.membership.isProxy(n) && !n.ended && n.lacks(version) {
			blockers = append(blockers, &placementpb.UpgradeBlocker{NodeId: n.id, Obstacle: obstacle, Proxy: true})
		}
	}
	return blockers
}

// members returns the members that have an obstacle. One without a session in this term has said nothing.
func (u *upgrade) members(obstacle placementpb.UpgradeObstacle, has func(*node) bool) (blockers []*placementpb.UpgradeBlocker) {
	for _, m := range u.proposed.Members().Nodes {
		if has(cmp.Or(u.sessions.get(m.NodeId), &node{})) {
			blockers = append(blockers, &placementpb.UpgradeBlocker{NodeId: m.NodeId, Name: m.Name, Obstacle: obstacle})
		}
	}
	return blockers
}
