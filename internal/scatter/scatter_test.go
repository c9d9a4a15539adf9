package scatter

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// expectEven fails unless some boundaries cut the keys into parts that are within 10% of the mean.
func expectEven(t *testing.T, keys []string, boundaries [][]byte, parts int) {
	t.Helper()
	if len(boundaries) != parts-1 {
		t.Fatalf("%d parts have the boundaries %q", parts, boundaries)
	}
	previous := 0
	for _, boundary := range append(boundaries, []byte("\xff")) {
		left, _ := slices.BinarySearch(keys, string(boundary))
		if share := float64((left-previous)*parts) / float64(len(keys)); share < 0.9 || share > 1.1 {
			t.Errorf("the part before %q is %.2f times the mean of %d", boundary, share, parts)
		}
		previous = left
	}
}

func sortedKeys(n int, suffix func(i int) string) (keys []string) {
	for i := range n {
		keys = append(keys, "/p/"+suffix(i))
	}
	slices.Sort(keys)
	return keys
}

func TestPatternsDivideTheirKeysEvenly(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	random := func(characters string) func(int) string {
		return func(int) (text string) {
			for range 4 {
				text += string(characters[rnd.IntN(len(characters))])
			}
			return text
		}
	}
	for text, suffix := range map[string]func(int) string{
		"hex": random("0123456789abcdef"), "HEX": random("0123456789ABCDEF"), "digits": random(digits), "letters": random(lowerCase),
		"alphanumeric":     random(digits + lowerCase + upperCase),
		"bytes":            func(i int) string { return string([]byte{byte(i * 256 / 20000), byte(i * 256 * 256 / 20000)}) },
		"1..20000":         func(i int) string { return fmt.Sprint(i + 1) },
		"500..20499":       func(i int) string { return fmt.Sprintf("%d/x", i+500) },
		"0030000..0049999": func(i int) string { return fmt.Sprintf("%07d", i+30000) },
	} {
		t.Run(text, func(t *testing.T) {
			p, err := ParsePattern(text)
			if err != nil {
				t.Fatal(err)
			}
			keys := sortedKeys(20000, suffix)
			for _, parts := range []int{1, 2, 3, 7} {
				expectEven(t, keys, ByPattern([]byte("/p/"), p, parts), parts)
			}
		})
	}
	for _, text := range []string{"", "Hex", "9..1", "1..", "0001..20", "-1..5", "1..9999999999999999"} {
		if _, err := ParsePattern(text); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}

func TestBySizeNeedsFewHalvings(t *testing.T) {
	for _, c := range []struct{ keys, parts int }{{5000, 2}, {5000, 3}, {5000, 7}, {50000, 100}, {3, 8}, {1, 2}} {
		keys, halvings := sortedKeys(c.keys, func(i int) string { return fmt.Sprint(i * i) }), 0
		boundaries, err := BySize(rangepb.PrefixSpan([]byte("/p/")), c.parts, func(s rangepb.Span) ([]byte, error) {
			first, _ := slices.BinarySearch(keys, string(s.Start))
			end, _ := slices.BinarySearch(keys, string(s.End))
			if halvings++; end-first < 2 {
				return nil, nil
			}
			return []byte(keys[(first+end)/2]), nil
		})
		switch {
		case err != nil || halvings > 6*c.parts:
			t.Errorf("%+v: %d halvings, error %v", c, halvings, err)
		case c.keys >= c.parts:
			expectEven(t, keys, boundaries, c.parts)
		case len(boundaries) != c.keys-1:
			t.Errorf("%+v: boundaries %q", c, boundaries)
		}
	}
}

func TestPartsFollowTheRuleOfThePrefix(t *testing.T) {
	for _, c := range []struct{ nodes, replicas, want int }{{1, 3, 1}, {3, 3, 1}, {4, 3, 4}, {6, 3, 2}, {9, 3, 3}, {7, 5, 7}, {0, 0, 1}} {
		rules := []*adminpb.RuleStatus{
			{Rule: &adminpb.PlacementRule{Replicas: 1}, Nodes: 50},
			{Rule: &adminpb.PlacementRule{Prefix: []byte("/a/"), Replicas: uint32(c.replicas)}, Nodes: uint32(c.nodes)},
			{Rule: &adminpb.PlacementRule{Prefix: []byte("/a/b/c"), Replicas: 1}, Nodes: 60},
		}
		if got := Parts(rules, []byte("/a/b/")); got != c.want {
			t.Errorf("%+v: %d parts", c, got)
		}
	}
}

func TestExistingRangesAreCutBySize(t *testing.T) {
	for _, c := range []struct {
		sizes []int64
		parts int
		want  []int
	}{{[]int64{0}, 3, []int{3}}, {[]int64{100, 200}, 3, []int{1, 2}}, {[]int64{100, 101}, 3, []int{3, 3}}, {[]int64{0, 0}, 3, []int{2, 1}}} {
		if got := Apportion(c.sizes, EvenTotal(c.sizes, c.parts)); !slices.Equal(got, c.want) {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
