package planner

import (
	"bytes"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// firstClusterOf has a founder for each letter of zones, of which "-" is none, and so many bytes under the prefixes a to d.
func firstClusterOf(zones string, replicas int, size int64) *FirstCluster {
	c := &FirstCluster{Replicas: replicas}
	for i, zone := range zones {
		n := &placementpb.Node{NodeId: uint64(i + 1)}
		if zone != '-' {
			n.Zone = string(zone)
		}
		c.Founders = append(c.Founders, Founder{Node: n})
	}
	const keys = 4000
	for i := range keys {
		c.Data = append(c.Data, KeyBytes{fmt.Appendf(nil, "%c%04d", 'a'+4*i/keys, i), size / keys})
	}
	return c
}

// started returns the cluster as its first sequencer sees it, once all ranges are idle.
func started(c *FirstCluster, shares []Share) *Cluster {
	running := &Cluster{Replicas: c.Replicas, Rules: c.Rules, MergeAfter: Minute}
	for _, f := range c.Founders {
		usage := Usage{Room: math.MaxInt64 / 2, Excess: math.MinInt64 / 2, Capacity: f.Capacity}
		running.Members = append(running.Members, Member{NodeID: f.Node.NodeId, Zone: f.Node.Zone, Node: f.Node, Heard: true, Usage: usage})
	}
	starts := c.Rules.Boundaries()
	for _, s := range shares {
		starts = append(starts, s.Start)
	}
	slices.SortFunc(starts, bytes.Compare)
	starts = append(slices.CompactFunc(starts, bytes.Equal), nil)
	for i, start := range starts[:len(starts)-1] {
		if len(shares) > 1 && bytes.Equal(shares[1].Start, start) {
			shares = shares[1:]
		}
		r := Range{Sized: true, Measured: true, Calm: Minute}
		r.Desc = &rangepb.RangeDescriptor{RangeId: uint64(i + 1), Start: start, End: starts[i+1], AutomaticStart: true}
		for at, node := range shares[0].Nodes {
			r.Desc.Replicas = append(r.Desc.Replicas, &rangepb.Replica{NodeId: node, ReplicaId: uint64(at + 1)})
		}
		for _, d := range c.Data {
			r.Bytes += d.Bytes * int64(count(r.Desc.Span().Contains(d.Key)))
		}
		running.Ranges = append(running.Ranges, r)
	}
	return running
}

func TestFirstSharesOfEqualMembers(t *testing.T) {
	for _, c := range []struct {
		zones    string
		replicas int
		size     int64
		want     string
	}{
		{"-", 1, 1 << 30, `""[1]`},
		{"---", 3, 1 << 30, `""[1 2 3]`},
		{"------", 3, 0, `""[1 2 3]`},
		{"------", 3, 30 * mib, `""[1 2 3]`},
		{"------", 3, 1 << 30, `""[1 3 5]"c2000"[2 4 6]`},
		{"abcabc", 3, 1 << 30, `""[1 2 3]"c2000"[4 5 6]`},
		{"aabbcc", 3, 1 << 50, `""[1 3 5]"c2000"[2 4 6]`},
		{"abcccc", 3, 1 << 30, `""[1 2 3]"b1032"[1 2 4]"c2065"[1 2 5]"d3032"[1 2 6]`},
	} {
		got := ""
		for _, s := range First(firstClusterOf(c.zones, c.replicas, c.size)) {
			got += fmt.Sprintf("%q%v", s.Start, s.Nodes)
		}
		if got != c.want {
			t.Errorf("%d bytes on %s: %s, want %s", c.size, c.zones, got, c.want)
		}
	}
}

// randomFirstCluster draws zones, disks, a size, and rules that enough members meet.
func randomFirstCluster(rng *rand.Rand) *FirstCluster {
	zones, kinds := make([]byte, 2+rng.IntN(20)), rng.IntN(6)
	for i := range zones {
		zones[i] = '-'
		if kinds > 0 {
			zones[i] = 'a' + byte(i%kinds)
		}
	}
	c := firstClusterOf(string(zones), []int{1, 3, 3, 5}[rng.IntN(4)], (1+rng.Int64N(100))*mib<<(3*rng.IntN(6)))
	unequal := rng.IntN(4) == 0
	for i := range c.Founders {
		f := &c.Founders[i]
		f.Node.Labels = []*placementpb.Label{{Key: "pool", Value: fmt.Sprint(rng.IntN(2))}}
		f.Capacity = 1 << 44 * (1 + rng.Int64N(3)*int64(count(unequal)))
	}
	for _, prefix := range []string{"", "b", "c"} {
		rule, pool := &placementpb.Rule{Name: "r" + prefix, Prefix: []byte(prefix)}, []*placementpb.Label{{Key: "pool", Value: "1"}}
		switch rng.IntN(10) {
		case 0:
			rule.Require = pool
		case 1:
			rule.Forbid = pool
		case 2:
			rule.Leader = []*placementpb.Label{{Key: placementpb.ZoneLabel, Value: "b"}}
		case 3:
			rule.Leader = pool
		case 4:
			rule.Replicas = 1
		default:
			continue
		}
		admitted := slices.DeleteFunc(slices.Clone(c.Founders), func(f Founder) bool { return !rule.Admits(f.Node) })
		if len(admitted) >= c.Replicas {
			c.Rules = c.Rules.With(rule)
		}
	}
	return c
}

func TestPlannerMovesNothingAfterTheFirstPlacement(t *testing.T) {
	for seed := range uint64(300) {
		c := randomFirstCluster(rand.New(rand.NewPCG(seed, 0)))
		shares := First(c)
		running := started(c, shares)
		for _, r := range running.Ranges {
			if short := running.Layout().Shortfall(r.Desc); short != (Shortfall{}) {
				t.Fatalf("seed %d: %v breaks its rule: %+v", seed, r.Desc, short)
			}
		}
		// Leaders that no zone selects restrict the sets so much that the planner's drafts sometimes do better.
		if slices.ContainsFunc(c.Rules.GetRules(), func(r *placementpb.Rule) bool { return len(r.Leader) > 0 && r.Leader[0].Key == "pool" }) {
			continue
		}
		jobs, _ := Forecast(running)
		if i := slices.IndexFunc(jobs, func(job *placementpb.PlacementJob) bool { return job.TargetNodeId != 0 }); i >= 0 {
			t.Errorf("seed %d: %d founders, %d replicas, %d shares, rules %v: %v", seed, len(c.Founders), c.Replicas, len(shares), c.Rules, jobs[i])
		}
	}
}

func TestFirstPlacementUsesTheFewMembersThatMeetARule(t *testing.T) {
	c := firstClusterOf("------", 3, 1<<30)
	pool := []*placementpb.Label{{Key: "pool", Value: "1"}}
	c.Founders[4].Node.Labels = pool
	c.Rules = c.Rules.With(&placementpb.Rule{Name: placementpb.DefaultRule, Require: pool})
	for _, s := range First(c) {
		if len(s.Nodes) != 3 || !slices.Contains(s.Nodes, 5) {
			t.Errorf("the keys from %q are on %v", s.Start, s.Nodes)
		}
	}
}
