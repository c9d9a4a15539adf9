package main

import (
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

const (
	// listedNodes is the most nodes in the table of `cluster status`.
	listedNodes = 20
	// listedProblems is the most problems of one kind that it prints for a larger cluster.
	listedProblems = 3
)

// abridged returns the nodes and problems of a large cluster that an operator should see first, and
// a sentence about the rest. A small cluster is returned whole.
func (st clusterStatus) abridged() (nodes []*adminpb.NodeStatus, problems []*adminpb.Problem, note string) {
	if len(st.Nodes) <= listedNodes {
		return st.Nodes, st.Problems, ""
	}
	rank := func(n *adminpb.NodeStatus) int {
		troubled := slices.ContainsFunc(st.Problems, func(p *adminpb.Problem) bool { return p.NodeId == n.NodeId })
		return slices.Index([]bool{n.NodeId == st.SequencerNodeId, !n.Alive, troubled, n.Draining || n.Role != "voter", true}, true)
	}
	nodes = slices.SortedStableFunc(slices.Values(st.Nodes), func(a, b *adminpb.NodeStatus) int { return rank(a) - rank(b) })[:listedNodes]
	ofKind := map[string]int{}
	for _, p := range st.Problems {
		if ofKind[p.Kind]++; p.Critical || ofKind[p.Kind] <= listedProblems {
			problems = append(problems, p)
		}
	}
	rest := risk.Amount(len(st.Nodes)-listedNodes, "more node")
	if more := len(st.Problems) - len(problems); more > 0 {
		rest += " and " + risk.Amount(more, "similar problem")
	}
	return nodes, problems, fmt.Sprintf("--all shows %s.", rest)
}
