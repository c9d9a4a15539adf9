package simulation

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/replica"
)

// awaitReplicaSets checks, after changes of members, that every group has the voters that the
// members and rules call for, and that directory, descriptors and Raft configurations agree (R12).
func (w *world) awaitReplicaSets() error {
	if w.operator == nil {
		return nil
	}
	var differs error
	if err := w.quiesce(func() bool { differs = w.checkReplicaSets(); return differs == nil }); err != nil {
		return fmt.Errorf("replica sets differ: %w: %w", differs, err)
	}
	return nil
}

// checkReplicaSets returns the first reason for awaitReplicaSets to wait longer.
func (w *world) checkReplicaSets() error {
	members := w.remaining()
	if err := w.checkMetaGroup(); err != nil {
		return err
	}
	for _, n := range members {
		directory := n.core.Router.Directory()
		if directory == nil {
			return fmt.Errorf("node %d has no directory", n.index)
		}
		for _, d := range directory.All() {
			if err := w.checkPlacement(d); err != nil {
				return err
			}
			if d.ReplicaOn(n.id()) == nil {
				continue
			}
			if err := n.checkReplicaSet(d); err != nil {
				// A replica that was down while its range quiesced catches up when it is needed.
				n.core.Keyspace.Ranges.Nudge(d.RangeId)
				return err
			}
		}
	}
	return nil
}

// checkPlacement checks that a range at rest lies within one rule, and obeys it. Only a rule that admits too
// few members leaves replicas on others.
func (w *world) checkPlacement(d *rangepb.RangeDescriptor) error {
	members := w.sequencer().core.Members.List()
	want := demandOn(d, members)
	if members.Rules().For(d.Start).Replicas == 0 { // The sequencer must also have the number that was last set.
		want.replicas = cmp.Or(w.opt.Replicas, placementpb.MaxMetaVoters)
	}
	admitted := replicasWhere(d, func(r *rangepb.Replica) bool { return !r.Learner && want.rule.Admits(members.Get(r.NodeId)) })
	if admitted.len() != want.voters() || len(d.Voters()) > want.replicas || len(boundariesIn(d, members)) > 0 ||
		slices.ContainsFunc(d.Replicas, func(r *rangepb.Replica) bool { return w.member(r.NodeId).gone }) {
		return fmt.Errorf("%v is out of place among %s", d, describeMembers(members))
	}
	return nil
}

func (n *simNode) checkReplicaSet(want *rangepb.RangeDescriptor) error {
	saved, err := replica.Load(n.core.DB, want.RangeId)
	if err != nil || !proto.Equal(saved.Descriptor, want) {
		return fmt.Errorf("the directory has %v, node %d has %v: %v", want, n.index, saved.Descriptor, err)
	}
	voters, learners, err := n.configuration(want.RangeId)
	if v, l := want.ReplicaIDs(); err != nil || !slices.Equal(v, voters) || !slices.Equal(l, learners) {
		return fmt.Errorf("node %d has %v with the voters %v and the learners %v: %v", n.index, want, voters, learners, err)
	}
	return nil
}

// configuration returns the Raft configuration of a group as the node's disk has it.
func (n *simNode) configuration(group uint64) (voters, learners []uint64, err error) {
	log, err := raftlog.Load(n.core.DB, group)
	if err != nil {
		return nil, nil, err
	}
	_, conf, err := log.InitialState()
	return conf.GetVoters(), conf.GetLearners(), err
}
