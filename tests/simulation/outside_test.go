package simulation

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// sixNodes returns a world at rest, whose last node is outside the meta group. The first has the sequencer.
func sixNodes(t *testing.T) *world {
	w := quiet(t, Options{Seed: 1, Nodes: 6, Replicas: 3, Shards: 1, Registers: true})
	w.placeSequencer(t, w.nodes[0])
	w.awaitMetaVoters(t, 1, 2, 3, 4, 5)
	return w
}

// awaitMetaVoters waits until the meta group is at rest, with the voters of these ids.
func (w *world) awaitMetaVoters(t *testing.T, ids ...uint64) {
	t.Helper()
	w.until(t, 20*time.Second, "the meta voters", func() bool {
		return w.everyNode(func(n *simNode) bool { return n.core.Admission.OnRecord() && slices.Equal(n.core.Meta.Voters(), ids) }) && w.checkMetaGroup() == nil
	})
}

// order repeats an operator's request until the sequencer has accepted it.
func (w *world) order(t *testing.T, r *placementpb.PlacementRequest) {
	t.Helper()
	r.Permit = placementpb.Unchecked
	accepted := false
	for end := w.time.now + 10*time.Second; !accepted; w.pass(t, tickInterval) {
		if w.time.now > end {
			t.Fatalf("%v is not accepted", r)
		}
		w.nodes[0].core.Client.Placement(proto.CloneOf(r), func(res *placementpb.PlacementResult, err error) {
			accepted = accepted || err == nil && !res.Refused
		})
	}
}

func (w *world) drain(t *testing.T, n *simNode) {
	w.order(t, &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_DRAIN, NodeId: n.id()})
}

// A vote goes to a member that never had a replica, and then back to one whose replica was removed.
func TestMetaReplicasFollowTheVotes(t *testing.T) {
	w := sixNodes(t)
	if _, _, err := w.nodes[5].configuration(durable.MetaGroupID); err == nil {
		t.Error("a member that never had a vote has a meta replica")
	}
	w.drain(t, w.nodes[4])
	w.awaitMetaVoters(t, 1, 2, 3, 4, 6)
	w.put(t, w.nodes[4], "k")

	w.order(t, &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_UNDRAIN, NodeId: w.nodes[4].id()})
	w.drain(t, w.nodes[3])
	w.awaitMetaVoters(t, 1, 2, 3, 5, 6)
	w.placeSequencer(t, w.nodes[4])
	w.put(t, w.nodes[3], "k")
}

// The lost voter keeps its replica until it has returned and learned that it has no vote.
func TestLostMetaVoterIsReplacedFromOutside(t *testing.T) {
	w := sixNodes(t)
	w.order(t, &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_SET, Settings: &placementpb.Settings{RepairAfterMs: proto.Uint64(2000)}})
	lost := w.nodes[4]
	must(t, lost.holdDown())
	w.until(t, 10*time.Second, "another voter", func() bool { return slices.Equal(w.nodes[0].core.Meta.Voters(), []uint64{1, 2, 3, 4, 6}) })
	must(t, lost.release())
	w.awaitMetaVoters(t, 1, 2, 3, 4, 6)
}

func TestOutsiderStartsWithoutASequencer(t *testing.T) {
	w := sixNodes(t)
	outsider := w.nodes[5]
	term, members := outsider.core.Meta.Term(), outsider.core.Members.List()
	for _, n := range w.nodes {
		must(t, n.holdDown())
	}
	must(t, outsider.release())
	w.until(t, 10*time.Second, "the start", outsider.up)
	c := outsider.core
	if _, applied := c.Meta.Indexes(); applied == 0 || c.Meta.Term() != term || len(c.Meta.Voters()) != 5 || c.Meta.Leader() != 0 {
		t.Errorf("index %d, term %d (before: %d), voters %v, leader %d", applied, c.Meta.Term(), term, c.Meta.Voters(), c.Meta.Leader())
	}
	if !c.Admission.OnRecord() || !proto.Equal(c.Members.List(), members) {
		t.Errorf("it knows the members %v, not %v", c.Members.List(), members)
	}
}

func TestSequencerKnowsWhetherAnOutsiderIsAlive(t *testing.T) {
	w := sixNodes(t)
	outsider := w.nodes[5]
	reportedDown := func() (down bool) {
		answered := false
		w.nodes[0].core.Client.Member(&placementpb.MemberRequest{Permit: placementpb.Unchecked}, func(r *placementpb.MemberResult, _ error) {
			answered = true
			down = slices.ContainsFunc(r.GetJobs(), func(j *placementpb.Job) bool { return j.NodeId == outsider.id() && j.Down })
		})
		w.until(t, time.Second, "the jobs", func() bool { return answered })
		return down
	}
	w.pass(t, 2*electionTimeout)
	if reportedDown() {
		t.Error("an idle member is down")
	}
	must(t, outsider.crashFor(time.Minute, time.Minute)) // its streams stay open
	w.pass(t, electionTimeout+2*tickInterval)
	if !reportedDown() {
		t.Error("a silent member is not down")
	}
}

// The replica of a former voter has the users of the time when it left.
func TestRecoveryFromAFormerMetaVoterNeedsConsent(t *testing.T) {
	w := sixNodes(t)
	w.drain(t, w.nodes[4])
	w.awaitMetaVoters(t, 1, 2, 3, 4, 6)
	w.pass(t, time.Second)
	fs := vfs.NewMem()
	must(t, w.nodes[4].copyDisk(fs, "former"))
	must(t, w.nodes[5].copyDisk(fs, "voter"))
	check := func(consent risk.Consent, dirs ...string) error {
		consent.AllowEmptySpans = true
		plan, err := datadir.PlanRecovery(context.Background(), datadir.LocalOn(fs, dirs...), recovery.Options{Consent: consent})
		must(t, err)
		defer func() { must(t, plan.Close()) }()
		return plan.Check()
	}
	if err := check(risk.Consent{}, "former"); !risk.Needs(err, risk.AllowOldMeta) {
		t.Errorf("without consent: %v", err)
	}
	must(t, check(risk.Consent{AllowOldMeta: true}, "former"))
	must(t, check(risk.Consent{}, "former", "voter"))
}

func TestRecoveryFromAFormerMetaVoterSeesALaterLoad(t *testing.T) {
	w := sixNodes(t)
	former := w.nodes[4]
	w.drain(t, former)
	w.awaitMetaVoters(t, 1, 2, 3, 4, 6)
	w.pass(t, time.Second)
	record, err := meta.ReadRecord(former.core.DB)
	must(t, err)
	record.Follow = &placementpb.FollowState{Version: 1, Mode: placementpb.FollowMode_FOLLOW_MODE_LOADING, IncompleteUntil: 100}
	must(t, meta.WriteRecord(former.core.DB, record))
	fs := vfs.NewMem()
	must(t, former.copyDisk(fs, "former"))
	_, err = datadir.PlanRecovery(context.Background(), datadir.LocalOn(fs, "former"), recovery.Options{})
	if !errors.Is(err, recovery.ErrNotLoaded) {
		t.Errorf("a recovery in the middle of a load: %v", err)
	}
}

// Servers listen for a sequencer on a later founder only once the members have changed.
func TestLaterFounderVotesOnlyInANewGeneration(t *testing.T) {
	w := sixNodes(t)
	for _, n := range w.nodes {
		self := proto.CloneOf(n.core.Members.List().Get(n.id()))
		self.Zone = []string{"a", "b"}[n.index/5]
		self.ConfiguredLabels = self.AllLabels()
		n.core.Client.Register(self, func(*placementpb.NodeResult, error) {})
	}
	w.until(t, 10*time.Second, "a vote in the second zone", func() bool { return slices.Contains(w.nodes[0].core.Meta.Voters(), 6) })
	if w.nodes[0].core.Members.List().Generation() == 0 {
		t.Error("the members are still of generation 0")
	}
}
