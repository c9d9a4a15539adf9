package sequencer

import (
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// upgrade is an attempt to raise the cluster version. It has three steps:
//
//  1. Every member answers a probe. Nothing has changed yet, so an attempt that meets a dead
//     or old member leaves all nodes able to roll back.
//  2. Every member raises its data directory, which an older release then refuses to open.
//  3. The version is proposed. No member can have rolled back since it stated its support.
//
// Only a repeated request begins step 2, so an abandoned attempt changes nothing.
type upgrade struct {
	// step is what cuts ask of the nodes, nil without an attempt. It is immutable.
	step *placementpb.UpgradeStep
	// attempts counts those of this term; age is the ticks since the step began.
	attempts uint64
	age      int
	// changed numbers the newest step among all changes.
	changed uint64
}

// versionSupport is what a node has said of versions in its newest session; zero without one.
type versionSupport struct {
	max, stored placementpb.Version
	// attempt is the newest one that it has answered.
	attempt uint64
}

func supportOf(s *placementpb.Subscribe) versionSupport {
	supported := placementpb.VersionOf(s.GetMaxVersion())
	return versionSupport{max: supported, stored: min(placementpb.VersionOf(s.GetStoredVersion()), supported)}
}

// ask sends all nodes a step of the newest attempt.
func (u *upgrade) ask(prepare placementpb.Version, changes *changes) {
	u.step, u.age = &placementpb.UpgradeStep{Attempt: u.attempts, Prepare: uint32(prepare)}, 0
	changes.elsewhere()
	u.changed = changes.newest
	changes.now = true
}

func (u *upgrade) end() { u.step = nil }

// tick ages the attempt. One that has timed out stays for as long again, so that all who
// repeat their requests hear why.
func (u *upgrade) tick(timeout int) {
	if u.age++; u.age >= 2*timeout {
		u.end()
	}
}

// fill puts the step into a first cut, and into another if it began after the number.
func (u *upgrade) fill(cut *placementpb.Cut, after uint64) {
	if cut.First || u.changed > after {
		cut.Upgrade = u.step
	}
}

// requireVersion raises the cluster version to at least version, if all members but except
// support it. except is a member that is being removed, or 0.
//
// With ok the version is proposed or committed, and entries that need it may follow. Otherwise
// blockers are the members that prevent it. Without blockers the raise is under way, and the
// caller refuses its request as NOT_SERVING so that it is repeated.
func (s *Sequencer) requireVersion(version placementpb.Version, except uint64) (ok bool, blockers []*placementpb.UpgradeBlocker) {
	if s.version.proposed.Number() >= version {
		return true, nil
	}
	u := &s.upgrade
	old := s.blockers(except, placementpb.UpgradeObstacle_UPGRADE_OBSTACLE_OLD_RELEASE,
		func(v versionSupport) bool { return v.max != 0 && v.max < version })
	if old = append(old, s.outdatedProxies(version)...); len(old) > 0 {
		u.end()
		return false, old
	}
	waiting := s.unprepared(version, except)
	if len(waiting) == 0 {
		s.proposeVersion(version)
		return true, nil
	}
	if u.step == nil {
		u.attempts++
		u.ask(0, &s.changes)
	}
	silent := s.blockers(except, placementpb.UpgradeObstacle_UPGRADE_OBSTACLE_UNREACHABLE,
		func(v versionSupport) bool { return v.attempt != u.attempts })
	switch {
	case len(silent) > 0:
		waiting = silent
	case placementpb.Version(u.step.Prepare) < version:
		u.ask(version, &s.changes)
	}
	if u.age >= s.cfg.UpgradeTicks {
		return false, waiting
	}
	return false, nil
}

// outdatedProxies returns the standalone proxies that the version would shut out.
func (s *Sequencer) outdatedProxies(version placementpb.Version) (blockers []*placementpb.UpgradeBlocker) {
	for _, n := range s.sessions.order {
		if n.outdated(version) && s.isProxy(n) {
			blockers = append(blockers, &placementpb.UpgradeBlocker{
				NodeId: n.id, Obstacle: placementpb.UpgradeObstacle_UPGRADE_OBSTACLE_OLD_RELEASE, Proxy: true})
		}
	}
	return blockers
}

// outdated reports whether the node has a session although it does not support the version.
func (n *node) outdated(version placementpb.Version) bool {
	return !n.ended && n.support.max != 0 && n.support.max < version
}

// endOutdatedSessions ends the sessions that a committed version does not allow, such as that
// of a proxy which connected during the raise. Their next Subscribe is refused.
func (s *Sequencer) endOutdatedSessions(version placementpb.Version) {
	for _, n := range s.sessions.order {
		if n.outdated(version) {
			s.endSession(n, n.session)
		}
	}
}

// unprepared returns the members whose data directories are not known to be at the version.
func (s *Sequencer) unprepared(version placementpb.Version, except uint64) []*placementpb.UpgradeBlocker {
	return s.blockers(except, placementpb.UpgradeObstacle_UPGRADE_OBSTACLE_NOT_PREPARED,
		func(v versionSupport) bool { return v.stored < version })
}

// exempt returns the members that a removal need not wait for: the one that is removed and, if
// that one is down, all others that are down, or two lost members would block each other's
// removal. The rest must be a majority, because an old release stops at the entry that raises
// the version.
func (s *Sequencer) exempt(removed uint64) (ids []uint64) {
	view, _ := s.reconciler.member(removed)
	for _, m := range s.membership.proposed {
		if other, _ := s.reconciler.member(m.NodeId); m.NodeId == removed || view.Down && other.Down {
			ids = append(ids, m.NodeId)
		}
	}
	if members := len(s.membership.proposed); members-len(ids) < quorum(members) {
		return nil
	}
	return ids
}

// blockers returns the members that have the obstacle, unless the removal of except exempts them.
func (s *Sequencer) blockers(except uint64, obstacle placementpb.UpgradeObstacle, has func(versionSupport) bool) (blockers []*placementpb.UpgradeBlocker) {
	exempt := s.exempt(except)
	members := s.membership.proposed
	for _, m := range members {
		var support versionSupport
		if n := s.sessions.get(m.NodeId); n != nil {
			support = n.support
		}
		if has(support) && !slices.Contains(exempt, m.NodeId) {
			blockers = append(blockers, &placementpb.UpgradeBlocker{NodeId: m.NodeId, Name: m.Name, Obstacle: obstacle})
		}
	}
	return blockers
}

// raiseIfPrepared raises the version unasked as far as no member can roll back anyway. New data
// directories begin raised, so this starts new clusters at the newest version. It also
// completes an attempt whose caller or sequencer has gone.
func (s *Sequencer) raiseIfPrepared() {
	if s.phase != serving {
		return
	}
	for version := placementpb.MaxVersion; version > s.version.proposed.Number(); version-- {
		if s.prepared(version) {
			s.proposeVersion(version)
			return
		}
	}
}

// prepared reports whether every member's data directory is at the version.
func (s *Sequencer) prepared(version placementpb.Version) bool {
	if len(s.membership.proposed) == 0 {
		// A node that began alone is not on record before it registers.
		return slices.ContainsFunc(s.sessions.order, func(n *node) bool { return !s.isProxy(n) }) &&
			!slices.ContainsFunc(s.sessions.order, func(n *node) bool { return n.support.stored < version })
	}
	return len(s.unprepared(version, 0)) == 0
}

// versionReported takes a node's answer to a step.
func (s *Sequencer) versionReported(n *node, r *placementpb.VersionReport) {
	n.support.attempt = r.Attempt
	n.support.stored = min(placementpb.VersionOf(r.StoredVersion), n.support.max)
	s.raiseIfPrepared()
}

// askUpgrade raises the version on request. It succeeds when the version is committed, behind
// the cut that tells the nodes.
func (s *Sequencer) askUpgrade(n *node, r *placementpb.UpgradeRequest) {
	result := &placementpb.UpgradeResult{Id: r.Id}
	switch version := placementpb.Version(r.Version); {
	case version > placementpb.MaxVersion:
		result.Refused, result.Reason = true, placementpb.RefusalReason_REFUSAL_REASON_INVALID
	case version > s.version.committed.Number():
		result.Refused, result.Reason = true, placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING
		if _, result.Blockers = s.requireVersion(version, 0); len(result.Blockers) > 0 {
			result.Reason = placementpb.RefusalReason_REFUSAL_REASON_CLUSTER_VERSION
		}
	}
	s.speech.upgradeResult(n, result)
}

func (p *speech) upgradeResult(n *node, r *placementpb.UpgradeResult) {
	m := p.to(n)
	m.Body = &placementpb.FromSequencer_Upgrade{Upgrade: r}
	p.replyInOrder(n, m, 0)
}
