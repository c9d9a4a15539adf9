package admin

import (
	"slices"
	"strings"
	"testing"
)

func TestStatusNamesZonesThatHoldAQuorum(t *testing.T) {
	for _, c := range []struct {
		// zones has one letter for each member, and a dash for none.
		zones  string
		ranges [][]uint64
		want   []string
	}{
		{"a", [][]uint64{{1}}, nil},
		{"---", [][]uint64{{1, 2, 3}}, nil},
		{"a--", [][]uint64{{1, 2, 3}}, nil},
		{"abc", [][]uint64{{1, 2, 3}}, nil},
		{"aabbc", [][]uint64{{1, 3, 5}, {2, 4, 5}}, nil},
		{"aab", [][]uint64{{1, 2, 3}}, []string{`"a" would stop the cluster`}},
		{"aaa", [][]uint64{{1, 2, 3}}, nil},
		{"aa-", [][]uint64{{1, 2, 3}}, []string{`"a" would stop the cluster`}},
		{"bbaa", [][]uint64{{1, 2, 3}}, []string{`"a" would stop the cluster`, `"b" would stop the cluster`}},
		{"aabbc", [][]uint64{{1, 3, 5}, {3, 4, 5}}, []string{`"b" would stop 1 of 2 ranges`}},
	} {
		v := healthyView(len(c.zones), len(c.ranges[0]), c.ranges...)
		for i, n := range v.nodes.Nodes {
			n.Zone = strings.Trim(c.zones[i:i+1], "-")
		}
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
