package availability

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// healthy has nodes 1 to n, and ranges 1, 2 and so on with voters on the given nodes.
func healthy(n uint64, ranges ...[]uint64) Survey {
	s := Survey{Members: &placementpb.NodeList{}, Loads: map[uint64]*placementpb.NodeLoad{}, Serving: true}
	for id := uint64(1); id <= n; id++ {
		s.Members.Nodes = append(s.Members.Nodes, &placementpb.Node{NodeId: id, Name: fmt.Sprintf("n%d\n", id)})
		s.Loads[id] = &placementpb.NodeLoad{}
	}
	for i, nodes := range ranges {
		d := &rangepb.RangeDescriptor{RangeId: uint64(i + 1), Start: fmt.Appendf(nil, "\x1b%d", i), End: fmt.Appendf(nil, "\x1b%d", i+1)}
		for _, node := range nodes {
			d.Replicas = append(d.Replicas, &rangepb.Replica{NodeId: node, ReplicaId: node})
		}
		s.Ranges = append(s.Ranges, d)
	}
	return s
}

type change func(*Survey)

func down(nodes ...uint64) change {
	return func(s *Survey) {
		for _, node := range nodes {
			delete(s.Loads, node)
		}
	}
}

// The next three concern range 1.
func stall(node, epoch uint64, resolved int64) change {
	return func(s *Survey) {
		s.Loads[node].StalledReplicas = []*placementpb.StalledReplica{{RangeId: 1, Epoch: epoch, Resolved: resolved}}
	}
}

func corrupt(node uint64) change {
	return func(s *Survey) {
		s.Loads[node].CorruptReplicas = []*placementpb.ReplicaRef{{RangeId: 1, ReplicaId: node}}
	}
}

// promoted has a node know that node 4 votes in range 1.
func promoted(node uint64) change {
	return func(s *Survey) {
		d := healthy(4, []uint64{1, 2, 3, 4}).Ranges[0]
		d.ReplicaSetVersion++
		s.Loads[node].Unreported = []*rangepb.RangeDescriptor{d}
	}
}

// replacing has node 4 replace node 1 in range 1, in a joint configuration.
func replacing(s *Survey) {
	s.Ranges[0].Replicas = append(s.Ranges[0].Replicas, &rangepb.Replica{NodeId: 4, ReplicaId: 4, Replaces: 1, Joint: true})
}

func unserved(s *Survey) { s.Serving = false }

// fence has a sequencer on node 2 wait for all ranges of its predecessor on node 1.
func fence(s *Survey) {
	s.Serving, s.Loads[2].Fence = false, &placementpb.SequencerFence{Predecessor: 1, Ranges: s.Ranges}
}

func TestDiagnosis(t *testing.T) {
	five := func() Survey { return healthy(5, []uint64{1, 2, 3}, []uint64{3, 4, 5}) }
	three := func() Survey { return healthy(3, []uint64{1, 2, 3}, []uint64{1, 2, 3}) }
	for name, tc := range map[string]struct {
		survey  Survey
		changes []change
		// want has the reason, ranges and nodes of each outage, and says is a part of their text.
		want, says string
		// excused are the nodes that are excused in range 1.
		excused []uint64
	}{
		"all is well":                             {five(), nil, "", "", nil},
		"one node is down":                        {five(), []change{down(3)}, "", "", nil},
		"an election":                             {five(), []change{down(1), stall(2, 1, 7), stall(3, 1, 7)}, "", "", nil},
		"a spare is behind":                       {five(), []change{stall(2, 0, 0)}, "", "", nil},
		"both nodes of a joint move are down":     {five(), []change{replacing, down(1, 4)}, "", "", nil},
		"the old voters of a joint move are down": {five(), []change{replacing, down(1, 2)}, "nodes-down[1][1 2]", "", []uint64{3, 4, 5}},
		"two nodes are down": {five(), []change{down(1, 2), stall(3, 1, 7)},
			"nodes-down[1][1 2]", `1 of 2 ranges: range 1 (from "\x1b0" to "\x1b1"). Votes are missing: no answer from "n1\n" and "n2\n". Start`, []uint64{3, 4, 5}},
		"a corrupt replica": {five(), []change{down(1), corrupt(2)}, "replica-corrupt[1][1 2]", `a corrupt replica on "n2\n"`, []uint64{2, 3, 4, 5}},
		"a snapshot is needed": {five(), []change{down(1), stall(2, 0, 0), stall(3, 2, 7)},
			"replica-behind[1][1 2]", `Let "n2\n" catch up`, []uint64{3, 4, 5}},
		"a missed split": {five(), []change{down(1), stall(2, 1, 7), stall(3, 2, 7)}, "replica-behind[1][1 2]", "snapshot", []uint64{3, 4, 5}},
		"a stalled disk": {five(), []change{down(1), stall(2, 1, 7), stall(3, 1, 7), func(s *Survey) { s.Loads[3].Leaving = true }},
			"replica-behind[1][1 3]", "its disk", []uint64{2, 4, 5}},
		"only one replica waits": {five(), []change{down(1), stall(2, 1, 7)}, "replica-behind[1][1 2]", "", []uint64{3, 4, 5}},
		"two reasons":            {five(), []change{down(3, 4), corrupt(1)}, "nodes-down[2][3 4] replica-corrupt[1][1 3]", "", []uint64{1, 2, 4, 5}},
		"no quorum":              {healthy(3), []change{down(1, 2), unserved}, "no-quorum[][1 2]", "hawser recover", nil},
		"nodes without a vote do not make a quorum": {healthy(7), []change{down(1, 2, 3), unserved, func(s *Survey) { s.MetaVoters = []uint64{5, 4, 3, 2, 1} }},
			"no-quorum[][1 2 3]", "", nil},
		"a majority without a sequencer": {three(), []change{down(1), unserved}, "no-sequencer[][1]", "2 of the meta group's 3 voters answer", nil},
		"unknown voters may have a quorum": {healthy(7), []change{down(1, 2, 3, 4), unserved},
			"no-sequencer[][1 2 3 4]", "3 of 7 members answer", nil},
		"two live voters without a meta quorum": {healthy(5, []uint64{1, 2, 3}), []change{down(1, 4, 5), stall(2, 1, 6), stall(3, 1, 7), unserved},
			"no-quorum[][1 4 5]", "", nil},
		"an unreported promotion": {five(), []change{down(1, 4), stall(2, 1, 7), stall(3, 1, 7), promoted(3)},
			"nodes-down[1][1 4]", "", []uint64{2, 3, 5}},
		"a promotion that only a current replica knows": {five(), []change{down(1, 4), stall(2, 1, 7), promoted(3)},
			"nodes-down[1][1 2 4]", "", []uint64{2, 3, 5}},
		"a missed split beside an unreported promotion": {five(), []change{down(1), stall(2, 0, 0), stall(3, 2, 7), promoted(3)},
			"replica-behind[1][1 2]", `Let "n2\n" catch up`, []uint64{3, 4, 5}},
		"a fence held by a corrupt replica": {three(), []change{down(1), corrupt(3), fence},
			"fence[1][1 3] replica-corrupt[1][1 3]", "fast-ranges=off", []uint64{2, 3}},
		"a fence held by a snapshot": {three(), []change{down(1), stall(2, 2, 7), stall(3, 0, 0), fence},
			"fence[1][1 3] replica-behind[1][1 3]", `sequencer on "n2\n" waits for its predecessor on "n1\n"`, []uint64{2}},
		"a fence during elections": {three(), []change{down(1), fence}, "fence[1 2][1]", "election has not ended", nil},
		"a fence that has lifted":  {three(), []change{down(1), fence, func(s *Survey) { s.Serving = true }}, "", "", nil},
	} {
		for _, change := range tc.changes {
			change(&tc.survey)
		}
		r := tc.survey.Diagnose()
		var got []string
		var text string
		for _, o := range r.Outages {
			got = append(got, fmt.Sprintf("%s%d%d", o.Reason, o.Ranges, o.Nodes))
			text += o.What + " " + o.Why + " " + o.Action
			if o.What == "" || o.Why == "" || o.Action == "" {
				t.Errorf("%s: %+v is incomplete", name, o)
			}
		}
		if strings.Join(got, " ") != tc.want || !strings.Contains(text, tc.says) || strings.ContainsAny(text, "\n\x1b") {
			t.Errorf("%s: %q %s; want %q and %s", name, got, text, tc.want, tc.says)
		}
		if fenced := strings.HasPrefix(tc.want, "fence"); fenced != (r.Fence != nil) {
			t.Errorf("%s: fence %+v", name, r.Fence)
		}
		var excused []uint64
		for _, n := range tc.survey.Members.Nodes {
			if slices.Contains(r.answerTo(n.NodeId).Excused, 1) {
				excused = append(excused, n.NodeId)
			}
		}
		if !slices.Equal(excused, tc.excused) {
			t.Errorf("%s: nodes %v are excused, want %v", name, excused, tc.excused)
		}
	}
}

func TestTextIsBoundedForManyRanges(t *testing.T) {
	s := healthy(5, slices.Repeat([][]uint64{{1, 2, 3}}, 10_000)...)
	s.Ranges[0].End = make([]byte, 4096)
	down(1, 2)(&s)
	o := s.Diagnose().Outages[0]
	if text := o.What + o.Why + o.Action; len(o.Ranges) != 10_000 || len(text) > 1000 || !strings.Contains(text, "and 9997 more") {
		t.Errorf("%d ranges: %s", len(o.Ranges), text)
	}
}
