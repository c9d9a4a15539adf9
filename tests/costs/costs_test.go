package costs

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/tests/costs/meter"
)

const (
	smallKeys = 2000
	largeKeys = 10 * smallKeys

	// From the small store to the large one, a cost may grow by one of these factors and by its slack.
	flatFactor   = 3
	linearFactor = 25

	stepSlack   = 1000
	blockSlack  = 200
	memorySlack = 1 << 20

	// attempts is how often a cost must grow too fast. A periodic task adds to whatever runs beside it,
	// but not to the same operation each time.
	attempts = 3
)

// cost is what one operation has caused in the whole process.
type cost struct {
	meter.Reading
	// blocks were read from the engine's tables, cached or not.
	blocks int64
}

func (c cost) String() string {
	hold := slices.Max(append(slices.Collect(maps.Values(c.Holds)), 0))
	return fmt.Sprintf("%8d steps %6d blocks %6d KiB %6d held", c.Total, c.blocks, c.PeakBytes>>10, hold)
}

// excesses returns the costs that have grown faster than a class allows, with their sizes.
func excesses(c class, small, large cost) map[string]string {
	found := map[string]string{}
	check := func(what string, small, large, factor, slack int64) {
		if large > factor*small+slack {
			found[what] = fmt.Sprintf("%d to %d", small, large)
		}
	}
	if c == flat {
		for site, n := range large.Steps {
			check("steps@"+site, small.Steps[site], n, flatFactor, stepSlack)
		}
		check("blocks", small.blocks, large.blocks, flatFactor, blockSlack)
	} else {
		check("steps", small.Total, large.Total, linearFactor, largeKeys)
		check("blocks", small.blocks, large.blocks, linearFactor, largeKeys)
	}
	if c == bulk {
		check("memory", max(small.PeakBytes, memorySlack), large.PeakBytes, linearFactor, 0)
	} else {
		check("memory", small.PeakBytes, large.PeakBytes, flatFactor, memorySlack)
	}
	for site, n := range large.Holds {
		check("hold@"+site, small.Holds[site], n, flatFactor, stepSlack)
	}
	return found
}

func TestCostsGrowAsStated(t *testing.T) {
	meter.Reset()
	mvcc.EngineOptions(nil) // it has a loop
	if meter.Total() == 0 {
		t.Skip("needs an instrumented build: make test-costs")
	}
	for _, s := range shapes {
		t.Run(s.name, func(t *testing.T) {
			found := audit(t, s)
			for i := 1; i < attempts && len(found) > 0; i++ {
				again := audit(t, s)
				maps.DeleteFunc(found, func(what, _ string) bool { return again[what] == "" })
			}
			for _, what := range slices.Sorted(maps.Keys(found)) {
				t.Errorf("%s grows from %s", what, found[what])
			}
		})
	}
}

// audit runs the script on both stores of a shape, and returns the excesses that testdata/exceptions.txt lacks.
func audit(t *testing.T, s shape) map[string]string {
	script := readScript(t)
	small := measure(t, s, smallKeys, script)
	large := measure(t, s, largeKeys, script)
	found := map[string]string{}
	var table strings.Builder
	for i, o := range script {
		c := o.live
		if s.dead {
			c = o.dead
		}
		fmt.Fprintf(&table, "\n%s %v |%v | %.120v", c, small[i], large[i], o)
		for what, sizes := range excesses(c, small[i], large[i]) {
			if !isExcepted(t, o, what) {
				found[fmt.Sprintf("%v: %s", o, what)] = sizes
				fmt.Fprintf(&table, "\n  excess: %s, %s", what, sizes)
			}
		}
	}
	if testing.Verbose() {
		t.Log(table.String())
	}
	return found
}

func isExcepted(t *testing.T, o operation, what string) (excepted bool) {
	names := append(strings.Fields(o.request), o.name, "*")
	eachLine(t, "exceptions.txt", func(_ int, words []string) {
		hasCost := slices.ContainsFunc(expandBraces(words[:1]), func(prefix string) bool { return strings.HasPrefix(what, prefix) })
		hasName := slices.ContainsFunc(words[1:], func(name string) bool { return slices.Contains(names, name) })
		excepted = excepted || hasCost && hasName
	})
	return excepted
}

func measure(t *testing.T, s shape, keys int, script []operation) (costs []cost) {
	t.Run(fmt.Sprint(keys), func(t *testing.T) {
		c := startCluster(t, s, keys)
		for _, o := range script {
			costs = append(costs, c.measure(o))
		}
	})
	if len(costs) < len(script) {
		t.FailNow()
	}
	return costs
}

func TestEachClassBoundsItsCosts(t *testing.T) {
	costOf := func(n int64) cost {
		sites := map[string]int64{"f": n}
		return cost{meter.Reading{Total: n, Steps: sites, Holds: sites, PeakBytes: 500 * n}, n}
	}
	for _, c := range []struct {
		class  class
		growth int64
		want   string
	}{
		{flat, 2, ""},
		{flat, 10, "blocks hold@f memory steps@f"},
		{scan, 10, "hold@f memory"},
		{bulk, 10, "hold@f"},
		{bulk, 100, "blocks hold@f memory steps"},
	} {
		found := excesses(c.class, costOf(smallKeys), costOf(c.growth*smallKeys))
		if got := strings.Join(slices.Sorted(maps.Keys(found)), " "); got != c.want {
			t.Errorf("%s, %d times the cost: %q, want %q", c.class, c.growth, got, c.want)
		}
	}
}
