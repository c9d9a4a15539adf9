package simulation

import (
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/history"
)

const (
	// attritionReplicas is the replica target of the phase, and the fewest members that it repairs onto.
	attritionReplicas = 3
	// repairedWithin is how long replicas and votes may take to leave a member that has failed.
	repairedWithin = repairAfter + 25*time.Second
	// longestAvoidance is how long the planner may avoid a member after its fault has ended.
	longestAvoidance = 4 * time.Minute
)

// attritionOptions are the features of the same names. rangeRecovery has a phase of its own, and needs only
// the three replicas that this one leaves.
type attritionOptions struct{ halfWorking, zoneLoss, wipedFounders, rangeRecovery bool }

func (o attritionOptions) any() bool { return o != attritionOptions{} }

// attrition is a phase in which members fail one after the other and stay so. After each failure the
// cluster must move replicas and votes until it survives the next, without an operator.
type attrition struct {
	w *world
	// failed are the members that do no work.
	failed []*simNode
	client *simClient
}

// runAttrition takes a cluster through the phase, and brings all members back.
func (w *world) runAttrition() error {
	if err := w.finishOperations(); err != nil {
		return err
	}
	if len(w.remaining()) <= attritionReplicas {
		return nil
	}
	w.opt.Faults, w.net.opt.Lost, w.net.opt.Late, w.net.opt.Broken = false, 0, 0, 0
	w.opt.NoTransfers = true // each move of the sequencer starts repair-after again
	w.healed()
	a := &attrition{w: w, client: w.addClient()}
	for _, phase := range []func() error{a.prepare, a.handicapOne, a.loseZone, a.wipeFounders, a.restore} {
		if err := phase(); err != nil {
			return fmt.Errorf("attrition without the nodes %v: %w", indexes(a.failed), err)
		}
	}
	w.restsUntil = 0
	return nil
}

// prepare lets the clients rest, gives every range three replicas, and waits until the planner has
// forgiven the earlier faults.
func (a *attrition) prepare() error {
	w := a.w
	w.restsUntil = w.time.now + time.Hour
	// A node that was cut off may still deliver an earlier target.
	settled := func() bool {
		return w.whole() && !slices.ContainsFunc(w.remaining(), func(n *simNode) bool { return n.up() && n.asked > 0 })
	}
	if err := w.stepUntil("the end of the earlier faults", time.Minute, settled); err != nil {
		return err
	}
	w.mover.target = attritionReplicas
	if err := w.setUntilDone(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_SET, Replicas: attritionReplicas}); err != nil {
		return err
	}
	if err := a.awaitRepair(restWithin); err != nil {
		return err
	}
	return a.awaitStores("the end of every avoidance", longestAvoidance+repairedWithin, func(stores []*placementpb.StoreStatus) bool {
		return !slices.ContainsFunc(stores, func(s *placementpb.StoreStatus) bool { return s.UnfitReason != "" })
	})
}

// awaitStores asks for the status of the members once a second, until it is as wanted.
func (a *attrition) awaitStores(what string, limit time.Duration, wanted func([]*placementpb.StoreStatus) bool) error {
	w := a.w
	seen, nextAsk := false, w.time.now
	return w.stepUntil(what, limit, func() bool {
		if w.time.now >= nextAsk {
			nextAsk = w.time.now + time.Second
			a.working()[0].core.Client.Placement(&placementpb.PlacementRequest{Permit: placementpb.Unchecked}, func(r *placementpb.PlacementResult, err error) {
				seen = seen || err == nil && wanted(r.GetStatus().GetStores())
			})
		}
		return seen
	})
}

func (a *attrition) works(n *simNode) bool { return !slices.Contains(a.failed, n) }

func (a *attrition) working() []*simNode {
	return slices.DeleteFunc(a.w.remaining(), func(n *simNode) bool { return !a.works(n) })
}

// margin returns how many more of some voters may fail.
func (a *attrition) margin(voters []uint64) int {
	working := slices.DeleteFunc(slices.Clone(voters), func(id uint64) bool { return !a.works(a.w.member(id)) })
	return len(working) - (len(voters)/2 + 1)
}

func voterNodes(d *rangepb.RangeDescriptor) (nodes []uint64) {
	for _, r := range d.Voters() {
		nodes = append(nodes, r.NodeId)
	}
	return nodes
}

// checkRepaired fails unless every group survives as many failures as the working members allow.
func (a *attrition) checkRepaired() error {
	s := a.w.sequencer()
	if s == nil || !a.works(s) || s.core.Router.Directory() == nil {
		return errors.New("there is no sequencer")
	}
	fit := slices.DeleteFunc(a.working(), func(n *simNode) bool { return n.handicap != noHandicap })
	if voters, best := s.core.Meta.VoterNodes(), (min(len(fit), placementpb.MaxMetaVoters)-1)/2; a.margin(voters) < best {
		return fmt.Errorf("the meta voters %v survive %d failures, and %d members could survive %d", voters, a.margin(voters), len(fit), best)
	}
	for _, d := range s.core.Router.Directory().All() {
		if len(d.Replicas) != attritionReplicas || a.margin(voterNodes(d)) < 1 {
			return fmt.Errorf("a range is not repaired: %v", d)
		}
	}
	return nil
}

// awaitRepair waits for the repairs while one client writes, and then for one more write.
func (a *attrition) awaitRepair(limit time.Duration) error {
	w := a.w
	var wrong error
	var nextLook time.Duration
	repaired := func() bool {
		if w.time.now < nextLook {
			return false
		}
		if nextLook = w.time.now + tickInterval; w.time.now >= a.client.began+time.Second {
			a.put()
		}
		wrong = a.checkRepaired()
		return wrong == nil
	}
	for _, next := range []func() error{a.awaitWrite, func() error { return nil }} { // A move may begin during the write.
		if err := w.stepUntil("the repair", limit, repaired); err != nil {
			return errors.Join(wrong, err)
		}
		if err := next(); err != nil {
			return err
		}
	}
	return nil
}

// put begins a write through a working member, unless one is in flight.
func (a *attrition) put() (begun *history.Op) {
	c, servers := a.client, a.working()
	if c.op != nil && !a.works(c.node) {
		c.giveUp()
	}
	if c.server = servers[a.w.rng.IntN(len(servers))]; c.op == nil && c.server.up() {
		begun = &history.Op{Client: c.id, Put: &pb.PutRequest{Key: c.key(), Value: c.value()}}
		c.begin(begun)
	}
	return begun
}

// awaitWrite waits until a new write has a definite answer.
func (a *attrition) awaitWrite() error {
	var op *history.Op
	return a.w.stepUntil("a write", 3*promisedWithin, func() bool {
		if op != nil && a.client.op == nil && op.Outcome != history.Unknown {
			return true
		}
		if begun := a.put(); begun != nil {
			op = begun
		}
		return false
	})
}

func (a *attrition) kill(n *simNode) error {
	a.failed = append(a.failed, n)
	return n.holdDown()
}

// loseZone kills the members of a zone at once, but for those that some quorum needs. Another member
// follows after the repair.
func (a *attrition) loseZone() error {
	w := a.w
	if !w.opt.attrition.zoneLoss {
		return nil
	}
	s, zone := w.sequencer().core, w.pick().zone()
	groups := [][]uint64{s.Meta.VoterNodes()}
	for _, d := range s.Router.Directory().All() {
		groups = append(groups, voterNodes(d))
	}
	for _, n := range a.working() {
		needed := slices.ContainsFunc(groups, func(voters []uint64) bool { return slices.Contains(voters, n.id()) && a.margin(voters) == 0 })
		if n.zone() == zone && !needed && len(a.working()) > attritionReplicas {
			w.failedIf(a.kill(n))
		}
	}
	w.stats.Sightings[lostZone]++
	if err := a.awaitRepair(repairedWithin); err != nil {
		return err
	}
	return a.lose(w.sequencer())
}

// lose kills one more member, which the cluster must survive, and repair if enough are left.
func (a *attrition) lose(n *simNode) error {
	if err := a.kill(n); err != nil {
		return err
	}
	if len(a.working()) < attritionReplicas {
		a.w.stats.Sightings[shrunkMetaGroup]++
		return a.awaitWrite()
	}
	return a.awaitRepair(repairedWithin)
}

// restore brings the failed members back with their own disks.
func (a *attrition) restore() error {
	for _, n := range a.failed {
		a.w.failedIf(n.release())
	}
	a.failed = nil
	return a.awaitRepair(restWithin)
}
