package admin

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

const onlySome = "Only some nodes have a zone"

// setZones takes one letter for each member, and a dash for none.
func setZones(v *clusterView, zones string) {
	for i, n := range v.nodes.Nodes {
		n.Zone = strings.Trim(zones[i:i+1], "-")
	}
}

func TestStatusNamesZonesThatHoldAQuorum(t *testing.T) {
	for _, c := range []struct {
		zones  string
		ranges [][]uint64
		want   []string
	}{
		{"a", [][]uint64{{1}}, nil},
		{"---", [][]uint64{{1, 2, 3}}, nil},
		{"a--", [][]uint64{{1, 2, 3}}, []string{onlySome}},
		{"abc-", [][]uint64{{1, 2, 3}}, []string{onlySome}},
		{"abc", [][]uint64{{1, 2, 3}}, nil},
		{"aabbc", [][]uint64{{1, 3, 5}, {2, 4, 5}}, nil},
		{"aab", [][]uint64{{1, 2, 3}}, []string{`"a" would stop the cluster`}},
		{"aaa", [][]uint64{{1, 2, 3}}, nil},
		{"aa-", [][]uint64{{1, 2, 3}}, []string{onlySome, `"a" would stop the cluster`}},
		{"bbaa", [][]uint64{{1, 2, 3}}, []string{`"a" would stop the cluster`, `"b" would stop the cluster`}},
		{"aabbc", [][]uint64{{1, 3, 5}, {3, 4, 5}}, []string{`"b" would stop 1 of 2 ranges`}},
	} {
		v := healthyView(len(c.zones), len(c.ranges[0]), c.ranges...)
		setZones(v, c.zones)
		var got []string
		for _, p := range v.status().Problems {
			sentence, _, _ := strings.Cut(p.Message, ".")
			got = append(got, strings.TrimPrefix(sentence, "The loss of zone "))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("zones %s with the ranges %v: got %q, want %q", c.zones, c.ranges, got, c.want)
		}
	}
}

func TestStatusCountsTheZonesThatCanFail(t *testing.T) {
	joint := func(v *clusterView) { // The fourth voter replaces the first.
		v.ranges[0].Replicas[3].Joint, v.ranges[0].Replicas[3].Replaces = true, 1
		v.metaVoters = []uint64{1, 2, 3}
	}
	for _, c := range []struct {
		zones  string
		voters []uint64
		change func(*clusterView)
		want   string
	}{
		{"---", []uint64{1, 2, 3}, nil, "healthy"},
		{"aaa", []uint64{1, 2, 3}, nil, "healthy 0"},
		{"abc", []uint64{1, 2, 3}, nil, "healthy 1"},
		{"ab-", []uint64{1, 2, 3}, nil, "degraded 0"},
		{"abcd-", []uint64{1, 2, 3, 4, 5}, nil, "degraded 1"},
		{"aabbc", []uint64{1, 2, 3, 4, 5}, nil, "healthy 1"},
		{"abcde", []uint64{1, 2, 3, 4, 5}, nil, "healthy 2"},
		{"abcde", []uint64{1, 2, 3}, nil, "healthy 1"},
		{"aabbc", []uint64{1, 3, 5}, func(v *clusterView) { delete(v.loads, 5) }, "degraded 0"},
		{"aabbc", []uint64{1, 2, 3}, func(v *clusterView) { v.nodes.Get(5).Draining = true }, "degraded 0"},
		{"abca", []uint64{1, 2, 3, 4}, joint, "healthy 1"},
		{"abcb", []uint64{1, 2, 3, 4}, joint, "degraded 0"},
	} {
		v := healthyView(len(c.zones), len(c.voters)-1+len(c.voters)%2, c.voters)
		setZones(v, c.zones)
		if c.change != nil {
			c.change(v)
		}
		st := v.status()
		got := st.Health
		if st.ZoneFailuresSurvived != nil {
			got += fmt.Sprint(" ", *st.ZoneFailuresSurvived)
		}
		if got != c.want {
			t.Errorf("zones %s with the voters %v: got %q, want %q", c.zones, c.voters, got, c.want)
		}
	}
}
