package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

const docs = "../../../docs"

func TestGeneratedFilesAreCurrent(t *testing.T) {
	var all results
	if err := readJSON(filepath.Join(docs, resultsFile), &all); err != nil {
		t.Fatal(err)
	}
	files, err := generate(docs, all)
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range files {
		if got, err := os.ReadFile(filepath.Join(docs, name)); err != nil || string(got) != want {
			t.Errorf("%s is out of date (read error: %v): run go run ./tests/bench/report", filepath.Join("docs", name), err)
		}
	}
}

// render extracts a section from measurements, and returns the page, the targets and the README.
func render(t *testing.T, id string, measured ...measurement) string {
	t.Helper()
	s, r, out := sectionNamed(id), record{ID: id}, output{Results: measured}
	out.Options.Members = s.members
	r.Failed = s.extract(out, &r) != nil
	files, err := generate(docs, results{r})
	if err != nil {
		t.Fatal(err)
	}
	return files[pageFile] + files[targetsFile] + files[readmeFile]
}

func expect(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("the generated text lacks %q", part)
		}
	}
}

func TestLossesAndGapsAreMarked(t *testing.T) {
	var measured []measurement
	// The ratios are 0.5, 0.9 and 2, which is a tie; the ratio of the medians would be 1.8.
	for round, rates := range [][2]float64{{8000, 4000}, {2000, 1800}, {1800, 3600}} {
		measured = append(measured,
			measurement{Work: "obj-put", Target: "etcd", Round: round, Operations: rates[0], Seconds: 1, ServerMicros: 100, P99Millis: 20, WrittenBytes: 100},
			measurement{Work: "obj-put", Target: "hawser-1", Round: round, Operations: rates[1], Seconds: 1, ServerMicros: 60, P99Millis: 21, WrittenBytes: 105})
	}
	expect(t, render(t, "large-values", measured...),
		"| 4 KB put | 2,000/s | 3,600/s | 0.90x (0.50–2.00, tie) | 0.60x (0.60–0.60) | **1.05x** (1.05–1.05) | **1.05x** (1.05–1.05) |\n",
		"disk space | ≤ 0.5x | not measured |",
		"| 4 KB get | - | - | not measured | not measured | not measured |  |\n", "The run failed",
		"`kubernetes` was not run, `large-values` failed")
}

func TestAnUnsustainedFixedRateIsNoted(t *testing.T) {
	expect(t, render(t, "kubernetes", measurement{Target: "etcd", Fixed: period{Seconds: 1}}), "etcd did not sustain the fixed rate")
}

func TestAHighestRateOfZeroIsALoss(t *testing.T) {
	etcd, hawser := measurement{Work: "kube", Target: "etcd", HighestRate: 500}, measurement{Work: "kube", Target: "hawser", Steps: []period{{}}}
	expect(t, render(t, "kubernetes", etcd, hawser), "| 500/s | 0.0/s | **0x** |", "≥ 1.5x | missed |")
	hawser.HighestRate, etcd.Failure = 1000, "broken"
	expect(t, render(t, "kubernetes", etcd, hawser), "The search on etcd ended early")
}

func TestTheREADMEMarksALoss(t *testing.T) {
	etcd := measurement{Work: "txn2", Target: "etcd", Operations: 2000, Seconds: 1}
	hawser := measurement{Work: "txn2", Target: "hawser-8", Operations: 1000, Seconds: 1}
	expect(t, render(t, "meta-log", etcd, hawser), "in different ranges | 2,000/s | 1,000/s | **0.50x** |")
}

func TestAFailedRerunWithFewerFiguresIsNotKept(t *testing.T) {
	empty, partial := record{ID: "history", Failed: true}, record{ID: "history", Failed: true, Figures: map[string]figure{"a": {}}}
	if got := (results{empty}).with(partial).with(empty).of("history"); len(got.Figures) != 1 {
		t.Errorf("got %+v", got)
	}
}

func TestASoakShowsItsDriftAndMissesItsTarget(t *testing.T) {
	m := measurement{Target: "hawser", RestartSeconds: 0.5}
	for _, mib := range []float64{100, 800, 1200} {
		m.Soak = append(m.Soak, period{Sustained: mib < 1000, Writes: 500, Seconds: 1, WriteP99Millis: 9, DiskBytes: 1e9 + mib*1e5, ResidentBytes: mib * mebibyte, PeakResidentBytes: mib * mebibyte})
	}
	expect(t, render(t, soakID, m), "| 0 | 1 | 1,200 MiB | 0.50 s |", "| memory | 800 MiB | 1,200 MiB | **1.50x** |",
		"not sustained | 0 | missed |")
}

// enterTree changes to a new directory with the given executable files.
func enterTree(t *testing.T, files map[string]string) {
	dir := t.TempDir()
	t.Chdir(dir)
	if _, err := harness.DescribeMachine(dir); err != nil {
		t.Skip(err)
	}
	for name, text := range files {
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
}

func TestAFailedSectionLosesNothingAndTheOthersRun(t *testing.T) {
	const trips = `{"results": [{"work": "put", "target": "etcd, 3", "value": 20}, {"work": "put", "target": "3x8", "value": 21}]}`
	enterTree(t, map[string]string{
		"README.md":                      readmeBegin + readmeEnd,
		"docs/" + resultsFile:            `[{"id": "history", "version": "old"}]`,
		"bin/hawser":                     "#!/bin/sh\necho '{\"version\": \"new\"}'",
		"bin/benchmarks/bench":           "#!/bin/sh\nexit 1",
		"bin/bench-results/history.json": "{}",
		// The last argument is the file for the results.
		"bin/benchmarks/roundtrips": "#!/bin/sh\nfor last; do :; done; mkdir -p bin/bench-results; echo '" + trips + "' > $last",
	})
	if err := run(t.Context(), []string{"-run", "history,round-trips"}); err == nil || !strings.Contains(err.Error(), "-run history") {
		t.Errorf("got %v, want the failed sections", err)
	}
	if kept, _ := filepath.Glob("bin/bench-results/history-*.json"); len(kept) != 1 {
		t.Errorf("the earlier output is kept as %v", kept)
	}
	var all results
	if err := readJSON("docs/"+resultsFile, &all); err != nil {
		t.Fatal(err)
	}
	if trips := all.of("round-trips"); all.of("history").Version != "old" || trips.Version != "new" || trips.Figures["put: latency"].Ratio != 1.05 {
		t.Errorf("got %+v", all)
	}
	for _, bad := range []string{"-run nothing", "-set history", "-set nothing -from x", "-set history -from bin/bench-results/round-trips.json", "history"} {
		if run(t.Context(), strings.Fields(bad)) == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
}
