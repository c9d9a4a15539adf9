package simulation

import (
	"bytes"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// sighting is a rare state that a rule of the protocol or of the availability promise exists for.
type sighting int

const (
	deposedGrant sighting = iota
	deposedAnswer
	deposedRegistration
	deposedCompare
	lostGrant
	racingCompares
	lostLatch
	sharedEntry
	sharedAtRegistration
	decidedAtRegistration
	decidedAlreadyPresent
	deactivationAtFailover
	staleDirectory
	putRacesRevoke
	renewedSubscription
	eventOfHotRange
	compactionDuringRead
	sequencerDiesWithLeader
	survivorMissedSplit
	expiredInLostRange

	quorumNeedsSnapshot
	lostRange
	slowMinority
	outageOfHours
	removalInOutage
	passedProbe
	silentStream
	failedRead
	finishedUpgrade
	replacedPod
	twinProbed
	lateFounderReturns
	sharedProgress
	besiegedKey
	lastingFence
	fullPrefix
	silentSender
	promotionInOutage
	compactedTenant
	removedTenant
	heldHistory
	heavyLoad
	silentCut
	repairBesideUnfit
	repairedStall
	lostZone
	shrunkMetaGroup
	rivalCluster
	unscopedRange
	unconfirmedScope
	finishedFill
	damagedCounts
	repairedCounts
	miscountedDelete
	damagedEvent
	damagedLeaseRow
	damagedHeadRow
	damagedRecent
	importedTenant
	repeatedImport
	undecidedCompare
	resumedMove
	reloadedTenant
	abandonedMove
	failedTenantPromotion
	promotedTenant
	forwardedCall
	heldCall
	relayedEvent
	backfilledWatch
	continuedWatcher
	fencedTenant
	witnessesAfterHeavyLoad
	readOutsideScope
	recoveryFromStraggler
	decidedDeposit
	depositAtRegistration
	failedDeposit
	discardedDeposit
	rehearsalDropsChanges
	rehearsalDropsBesideQuorum
	rehearsalDropsUnacknowledged
	rehearsalLosesSpan
	deposedUnderHeavyLoad
	heldDeletion
	readBesideStraggler
	caughtUp
	resumedWithoutFeed
	acceptedRisk
	recoveredFromReplica
	recoveredFromBackup
	recoveredEmpty
	recoveredOverSplit
	namedLoss
	relistedAfterRecovery
	sightingCount
)

var sightingNames = [sightingCount]string{
	"grant of a deposed sequencer", "answer of a deposed sequencer to a query", "registration of a deposed range leader",
	"compare sent to a deposed range leader", "grant lost on a broken stream", "two compare-and-swaps of one key in flight",
	"transaction rejected after the loss of a latch",
	"meta entry that transactions share", "shared entry at a registration", "decided entry handed to a leader that registers",
	"decided entry that the new leader already has", "failover during a deactivation", "request with a stale directory",
	"put that races the revoke of its lease", "subscription renewed in the same epoch", "event sent while its range has later writes",
	"compaction while a read is in flight", "crash of the sequencer together with a range leader",
	"quorum that needs a survivor which missed a split", "expired lease that waits for an unavailable range",
	"quorum that waits for a snapshot", "range without a quorum during an outage", "lasting slow link", "outage of an hour or more",
	"member removal during an outage", "probe during an outage", "silent stream", "read error", "finished upgrade",
	"member replaced by --join", "second process at one address", "return of a founder that never registered",
	"progress response for several watchers", "transactions that retry on a healthy key and a lost one", "fence that a stalled range keeps",
	"put refused by a prefix quota", "snapshot whose sender falls silent", "promotion beside a lost range",
	"read below a tenant's floor", "removal of a tenant", "read of held history", "round in place of witnesses", "lasting cut that closes no connection",
	"repair beside a member that takes no replica", "repair of a member whose syncs never return", "loss of a zone",
	"meta group of the last three members", "second cluster of wiped founders",
	"partial cut that leaves a range out", "partial cut before the confirmation of a scope",
	"finished fill", "damaged counts", "counts repaired by the scrub", "delete with a wrong count",
	"damaged event row", "damaged lease row", "damaged head row", "damaged recent version",
	"import into a tenant", "repeated import", "compare that needs a source's mod revision", "tenant's move resumed by another task", "reload of a tenant",
	"abandoned move into a tenant", "failed promotion of a tenant", "promotion of a tenant",
	"forwarded call", "call held until a tenant opens", "relayed event", "backfill of relayed watchers", "watcher that continues after a move",
	"writes beside a fenced tenant",
	"witnesses after a heavy load", "serializable read outside the scope",
	"recovery from a straggler",
	"decided deposit", "reference to a deposit at a registration", "failed deposit", "discarded deposit",
	"rehearsed recovery that drops changes", "rehearsed recovery that drops changes although the meta group has a majority",
	"rehearsed recovery that drops abandoned writes", "rehearsed recovery that loses a span", "sequencer deposed under heavy load",
	"watchers served before a held deletion", "serializable read outside the scope and of a lagging replica",
	"watcher that caught up with steady writes to a remote range", "stopped client that reads again after its feed has ended",
	"step that survives fewer failures, as accepted",
	"range recovered from a replica", "range recovered from a backup", "range recovered empty", "recovery from a replica that missed a split",
	"change lost by a recovery that named it", "watcher that lists again after a recovery",
}

// sightings watches the messages between nodes for rare states, and passes them to the aimer.
type sightings struct {
	w *world
	// leaders has the leader of the highest term of each group.
	leaders map[uint64]groupLeader
	// elections counts the leaders after the first of each group.
	elections int
	// epoch is the highest in which a sequencer has sent a cut, and epochBegan when it sent the first.
	epoch      uint64
	epochBegan time.Duration
}

type groupLeader struct {
	term uint64
	node *simNode
}

// sessionSightings is what one life of a server has sent to the sequencer and heard from it.
type sessionSightings struct {
	epoch, session uint64
	deactivating   bool
}

func (s *sightings) count(what sighting, seen bool) {
	if seen {
		s.w.stats.Sightings[what]++
		s.w.aimer.sighted(what)
	}
}

// succeeded reports whether a group's newest leader is on another node.
func (s *sightings) succeeded(group uint64, n *simNode) bool {
	leader := s.leaders[group].node
	return leader != nil && leader != n
}

// raftSent notes the leaders of the groups.
func (s *sightings) raftSent(n *simNode, m groupMessage) {
	if known := s.leaders[m.group]; m.GetType() == raftpb.MsgApp && m.GetTerm() > known.term {
		if s.leaders[m.group] = (groupLeader{m.GetTerm(), n}); known.node != nil {
			s.elections++
		}
	}
}

func (s *sightings) said(p *peers, m *placementpb.ToSequencer) {
	if r := m.GetRegister(); r != nil {
		s.count(deposedRegistration, r.Term < s.leaders[r.RangeId].term)
	}
	p.seen.deactivating = p.seen.deactivating || m.GetDeactivate() != nil
}

// sent takes what a sequencer says, when it says it.
func (s *sightings) sent(m *placementpb.FromSequencer) {
	deposed := m.Epoch < s.leaders[durable.MetaGroupID].term
	s.count(deposedGrant, deposed && m.GetGrant() != nil && !m.GetGrant().Refused)
	s.count(deposedAnswer, deposed && m.GetQuery() != nil && !m.GetQuery().Refused)
	s.count(heavyLoad, m.Quorum != nil && len(m.Quorum.Nodes) == 0)
	if m.GetCut() != nil && m.Epoch > s.epoch {
		s.epoch, s.epochBegan = m.Epoch, s.w.time.now
	}
}

func (s *sightings) heard(p *peers, m *placementpb.FromSequencer) {
	seen := &p.seen
	if m.GetCut() != nil && m.Epoch >= seen.epoch {
		s.count(renewedSubscription, m.Epoch == seen.epoch && m.Session > seen.session)
		s.count(deactivationAtFailover, m.Epoch > seen.epoch && seen.deactivating)
		seen.deactivating = seen.deactivating && m.Epoch == seen.epoch
		seen.epoch, seen.session = m.Epoch, m.Session
	}
	seen.deactivating = seen.deactivating && m.GetDeactivated() == nil
	s.count(staleDirectory, m.GetQuery().GetReason() == placementpb.RefusalReason_REFUSAL_REASON_STALE_EPOCH)
	s.count(lostLatch, m.GetTxn().GetReason() == placementpb.RefusalReason_REFUSAL_REASON_NOT_REGISTERED)
	s.count(putRacesRevoke, m.GetTxn().GetReason() == placementpb.RefusalReason_REFUSAL_REASON_LEASE_CLOSED ||
		slices.ContainsFunc(m.GetGrant().GetRefusals(), func(r *placementpb.WriteRefusal) bool {
			return r.Reason == placementpb.RefusalReason_REFUSAL_REASON_LEASE_CLOSED
		}))
	shared := func(d *placementpb.Decided) bool {
		return len(d.GetTxn().GetSteps()) > 1 && d.GetTxn().Steps[0].Owner != nil
	}
	s.count(sharedEntry, shared(m.GetDecided()))
	for _, d := range m.GetRegistered().GetDecided() {
		s.count(sharedAtRegistration, shared(d))
		resolved, _ := p.n.core.Ranges.Readers.Resolved(d.RangeId)
		s.count(decidedAtRegistration, true)
		s.count(decidedAlreadyPresent, d.GetTxn() != nil && resolved >= d.Revision)
	}
}

// requested looks at a request that begins.
func (s *sightings) requested(c *simClient) {
	for _, compare := range c.op.Txn.GetCompare() {
		s.count(racingCompares, slices.ContainsFunc(s.w.clients, func(other *simClient) bool {
			return other != c && other.op != nil &&
				slices.ContainsFunc(other.op.Txn.GetCompare(), func(o *pb.Compare) bool { return bytes.Equal(o.Key, compare.Key) })
		}))
		if d := s.w.deposal; d != nil && d.group != durable.MetaGroupID {
			s.count(deposedCompare, c.node == d.old && bytes.Equal(compare.Key, d.hot) && s.succeeded(d.group, d.old))
		}
	}
}

// compacted looks at the requests in flight when a compaction succeeds.
func (s *sightings) compacted() {
	s.count(compactionDuringRead, slices.ContainsFunc(s.w.clients, func(c *simClient) bool { return c.op != nil && c.op.Range != nil }))
}
