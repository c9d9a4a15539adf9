package planner

import (
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestARangeThatStaysIsExplainedWithItsFigures(t *testing.T) {
	alone := newStore(t, 3, mib)
	alone.label("pool=x", 1)
	alone.Replicas = 1
	alone.Rules = alone.Rules.With(&placementpb.Rule{Name: placementpb.DefaultRule, Require: labels(t, "pool=x")})
	for want, m := range map[string]*model{
		"it needs 3 nodes, and only 3 can take it now":                   newStore(t, 3, mib),
		"it needs 1 node, and only 1 can take it now under rule default": alone,
		// The fourth member holds nothing, so the nodes are not even.
		"no node is far enough from its share: node 4 is 771 KiB from it, and moves begin at 32 MiB": newStore(t, 4, mib),
	} {
		m.converge()
		if got := Explain(&m.Cluster, 0)[0]; got != "It stays where it is, because "+want+"." {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
