package simulation

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// handicap is a lasting fault of a member that keeps answering the sequencer.
type handicap int

const (
	noHandicap handicap = iota
	// refusesSnapshots is a disk without inodes.
	refusesSnapshots
	// untrusted has a renewed certificate that others reject, so it gets no connection for a snapshot.
	untrusted
	// swallowsSnapshots takes the first chunk and never answers.
	swallowsSnapshots
	// deafToRanges gets no Raft message of any range.
	deafToRanges
	// neverSyncs has a disk whose syncs do not return.
	neverSyncs
)

// untrustedError is the transport's error for a snapshot that gets no connection.
type untrustedError struct{}

func (untrustedError) Error() string      { return "simulation: the certificate is not trusted" }
func (untrustedError) ReceiverBusy() bool { return false }
func (untrustedError) Unconnected() bool  { return true }

// silentTransferTime is how long a sender waits for a receiver that says nothing.
const silentTransferTime = 35 * time.Second

// handicapOne has a member half work until the cluster has repaired what that puts at risk.
func (a *attrition) handicapOne() error {
	w, members := a.w, a.working()
	if !w.opt.attrition.halfWorking {
		return nil
	}
	n := members[w.rng.IntN(len(members))]
	kind := []handicap{refusesSnapshots, refusesSnapshots, untrusted, untrusted, swallowsSnapshots, deafToRanges, neverSyncs, neverSyncs}[w.rng.IntN(8)]
	var err error
	if kind == neverSyncs || len(members) < attritionReplicas+2 {
		err = a.stallForGood(n)
	} else {
		err = a.repairBeside(n, kind)
	}
	if err != nil {
		return fmt.Errorf("node %d has the handicap %d: %w", n.index, n.handicap, err)
	}
	n.handicap, n.slowUntil = noHandicap, 0
	w.stats.Crashes++
	if err := n.crashFor(2*electionTimeout, deathNoticed); err != nil { // The operator repairs and restarts it.
		return err
	}
	return errors.Join(w.stepUntil("a restart", time.Minute, n.up), a.restore())
}

// stallForGood stops a member's syncs. It must lose its replicas and its vote, and the status must say why.
func (a *attrition) stallForGood(n *simNode) error {
	w := a.w
	n.handicap, n.slowUntil, a.failed = neverSyncs, w.time.now+time.Hour, append(a.failed, n)
	w.stats.SlowDisks++
	if err := a.awaitRepair(repairedWithin); err != nil {
		return err
	}
	w.stats.Sightings[repairedStall]++
	return a.awaitStores("naming the stalled disk", repairedWithin, func(stores []*placementpb.StoreStatus) bool {
		return slices.ContainsFunc(stores, func(s *placementpb.StoreStatus) bool {
			return s.NodeId == n.id() && s.UnfitReason == placementpb.UnfitDiskStalled
		})
	})
}

// repairBeside empties a member, so that repairs prefer it, and gives it a handicap. Then another one dies.
func (a *attrition) repairBeside(n *simNode, kind handicap) error {
	w := a.w
	run := func(action placementpb.PlacementRequest_Action) (done bool, err error) {
		w.mover.run(&placementpb.PlacementRequest{Action: action, NodeId: n.id()}, true, func(ok bool) { done, w.mover.doing = ok, "" })
		err = w.stepUntil(action.String(), restWithin, func() bool { return w.mover.doing == "" })
		return done, err
	}
	drained, err := run(placementpb.PlacementRequest_ACTION_DRAIN)
	if err != nil {
		return err
	}
	if !drained { // A drain that fails because the quorum depends on the node leaves it draining.
		_, err := run(placementpb.PlacementRequest_ACTION_UNDRAIN)
		return err
	}
	if err := a.awaitRepair(restWithin); err != nil {
		return err
	}
	ranges := w.sequencer().core.Router.Directory().All()
	n.handicap = kind
	if err := a.kill(w.member(ranges[w.rng.IntN(len(ranges))].Replicas[0].NodeId)); err != nil {
		return err
	}
	if _, err := run(placementpb.PlacementRequest_ACTION_UNDRAIN); err != nil {
		return err
	}
	w.stats.Sightings[repairBesideUnfit]++
	if kind == swallowsSnapshots {
		return a.awaitRepair(repairedWithin + silentTransferTime)
	}
	return a.awaitRepair(repairedWithin)
}
