package main

import (
	"os"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

func TestEverySectionButTheLongOnesHasThreeRounds(t *testing.T) {
	for _, s := range sections {
		long := s.id == soakID || s.id == memoryLimitID
		if !long && s.repeated == strings.Contains(s.args, "-rounds 3") {
			t.Errorf("%s must either be repeated or have -rounds 3", s.id)
		}
	}
}

func TestAProgramWithoutRoundsIsRepeated(t *testing.T) {
	enterTree(t, map[string]string{
		"README.md":           readmeBegin + readmeEnd,
		"docs/" + resultsFile: "[]",
		"bin/hawser":          "#!/bin/sh\necho '{}'",
		// The rates are 100 and 110, 200 and 190, and 300 and 270.
		"bin/benchmarks/roundtrips": `#!/bin/sh
for last; do :; done
mkdir -p bin/bench-results
echo >> runs
n=$(wc -l < runs)
printf '{"results": [{"work": "txn-rate", "target": "etcd, 3", "value": %d}, {"work": "txn-rate", "target": "3x8", "value": %d}]}' \
	$((100*n)) $((30+80*n)) > $last`,
	})
	if err := run(t.Context(), []string{"-run", "txn-rate"}); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile("docs/" + pageFile)
	if err != nil {
		t.Fatal(err)
	}
	expect(t, string(text), "(3 runs)", "| 200/s | 190/s | 0.95x (0.90–1.10, tie) |")
}

func TestRoundsOfIsolationHideNoFailure(t *testing.T) {
	var measured []measurement
	for i, millis := range []float64{300, 100, 200} {
		loads := []neighbour{{"bulk", 10, millis * 1e5, map[string]int{"too many requests": 2}}}
		measured = append(measured,
			measurement{Work: "bulk", Target: "etcd", Seconds: 10, P99Millis: 1000},
			measurement{Work: "bulk", Target: "hawser", Seconds: 10, P50Millis: 5, P99Millis: millis, LeasesLost: i % 2, PeakMiB: millis, Loads: loads})
	}
	expect(t, render(t, isolationID, measured...),
		"| 200.0 ms (100.0–300.0) | 0 | 1 | 2.0 MB/s (1.0–3.0) | 6 | 0 | 300 MiB |", "64 bulk writers | ≤ 0.2x | met |")
}

func TestRoundsOfFollowingKeepTheLongestLag(t *testing.T) {
	var measured []measurement
	for _, v := range []float64{100, 300, 200} {
		measured = append(measured, measurement{Work: "half", Target: "follower", Operations: v, Seconds: 1, ServerMicros: v, P99Millis: v, MaxMillis: 4 * v})
	}
	expect(t, render(t, followID, measured...), "| 200 (100–300) | 200 µs (100–300) |", "| 200 ms (100–300) | 1,200 ms |")
}

func TestAFollowersRatiosHaveTheirSpread(t *testing.T) {
	var measured []measurement
	for _, micros := range []float64{90, 120, 110} {
		measured = append(measured,
			measurement{Work: "put", Target: "etcd", Operations: 1, Seconds: 1, ServerMicros: 100},
			measurement{Work: "full", Target: "follower", Operations: 1, Seconds: 1, ServerMicros: micros})
	}
	expect(t, render(t, followID, measured...), "| 1.10x (0.90–1.20, tie) |")
}

func TestASectionFromAnotherMachineSaysSo(t *testing.T) {
	p := &page{results: results{
		{ID: "kubernetes", Version: "1", Machine: &harness.Machine{Cores: 2, CPU: "Xeon"}},
		{ID: soakID, Version: "1", Machine: &harness.Machine{Cores: 4, CPU: "EPYC"}},
	}}
	expect(t, p.Builds(), "| `1`, on 4 cores of EPYC | Soak |")
}

func TestEachBuildIsNamedOnceWithItsFigures(t *testing.T) {
	p := &page{results: results{
		{ID: "kubernetes", Version: "new"},
		{ID: "history", Version: "new"},
		{ID: soakID, Version: "old"},
		{ID: "failover", Version: "old", Title: "Failover", Text: "1 s"},
	}}
	expect(t, p.Builds(), "| `old` | Soak; Failover |\n| `new` | All others |")
}

func TestASingleBuildNeedsNoTable(t *testing.T) {
	text := render(t, "kubernetes")
	expect(t, text, "All figures are from build")
	if strings.Contains(text, "#builds") || strings.Contains(text, "## Builds") {
		t.Error("the page lists other builds, although it has only one")
	}
}

func TestThePageWarnsOfAColdCacheOnce(t *testing.T) {
	files, err := generate(docs, results{
		{ID: "kubernetes", Caveats: []string{coldCache, "Another caveat."}},
		{ID: "history"},
		{ID: "six-members", Caveats: []string{coldCache}},
	})
	if err != nil {
		t.Fatal(err)
	}
	text := files[pageFile]
	expect(t, text, "Another caveat.", "may be too high: "+sectionNamed("kubernetes").title+"; "+sectionNamed("six-members").title+".")
	if n := strings.Count(text, "may be too high"); n != 1 {
		t.Errorf("the page has the warning %d times, want once", n)
	}
}
