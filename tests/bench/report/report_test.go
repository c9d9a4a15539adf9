package report

import (
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

func TestGeneratedFilesAreCurrent(t *testing.T) {
	t.Chdir("../../..")
	records, err := Load(".")
	if err != nil {
		t.Fatal(err)
	}
	readme, err := os.ReadFile(readmeFile)
	if err != nil {
		t.Fatal(err)
	}
	files, err := generate(records, string(readme))
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range files {
		if got, err := os.ReadFile(name); err != nil || string(got) != want {
			t.Errorf("%s is out of date (read error: %v): run go run ./tests/bench -generate", name, err)
		}
	}
}

func expect(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is not in:\n%s", part, text)
		}
	}
}

func summed(r *harness.Recorder) (s section) {
	s.Figures, s.Notes = r.Summary(harness.Etcd)
	return s
}

func TestTablesMarkLossesAndTiesAndHideNoFailure(t *testing.T) {
	var r harness.Recorder
	// The ratios are 0.5, 0.9 and 2, which is a tie. The ratio of the medians would be 1.8.
	for round, rates := range [][2]float64{{8000, 4000}, {2000, 1800}, {1800, 3600}} {
		r.Compare(harness.Etcd, "Puts", rates[0], harness.PerSecond)
		r.Compare(harness.Hawser, "Puts", rates[1], harness.PerSecond)
		r.Compare(harness.Etcd, "CPU", 100, harness.Micros)
		r.Compare(harness.Hawser, "CPU", 105, harness.Micros)
		r.Compare(harness.Etcd, "Highest", 500, harness.PerSecond)
		r.Compare(harness.Hawser, "Highest", 0, harness.PerSecond)
		r.Show(harness.Etcd, "Pause", 0.02, harness.Seconds)
		r.Show(harness.Hawser, "Pause", float64(1+round), harness.Seconds)
		r.Count(harness.Hawser, "Lost", round/2)
		r.Note("It was cold.")
	}
	expect(t, summed(&r).Table(harness.Etcd, harness.Hawser),
		"| Puts | 2,000/s | 3,600/s | 0.90x (0.50–2.00, tie) |\n",
		"| CPU | 100 µs | 105 µs | **1.05x** (1.05–1.05) |\n",
		"| Highest | 500/s | 0.00/s | **0.00x** (0.00–0.00) |\n",
		"| Pause | 0.02 s (0.02–0.02) | **2.00 s (1.00–3.00)** |  |\n",
		"| Lost | - | 1 |  |\n\nIt was cold.")
}

func TestTargetsAreJudged(t *testing.T) {
	c := cell{Cell: harness.Cell{Value: harness.Spread{Median: "1"}, Ratio: harness.Spread{Median: "1.5"}}}
	got := strings.Join([]string{c.AtLeast(1.5), c.AtLeast(2), c.AtMost(1), c.UpTo(0), c.UpTo(1), cell{}.AtMost(1)}, "; ")
	expect(t, got, "≥ 1.5x | met; ≥ 2x | missed; ≤ 1x | missed; ≤ 0 | missed; ≤ 1 | met; ≤ 1x | not measured")
}

func TestARenamedFigureIsNotPublished(t *testing.T) {
	t.Chdir("../../..")
	out := t.TempDir()
	err := Publish(out, harness.Record{Section: "kubernetes", Figures: []harness.Figure{{Name: "Another"}}})
	if written, _ := os.ReadDir(out); err == nil || len(written) > 0 {
		t.Errorf("got %v and the files %v", err, written)
	}
}

func TestWinsPointRightAndCarryTheirBase(t *testing.T) {
	var r harness.Recorder
	add := func(name string, etcd, hawser float64, unit harness.Unit) {
		r.Compare(harness.Etcd, name, etcd, unit)
		r.Compare(harness.Hawser, name, hawser, unit)
	}
	add("Rate", 1000, 2000, harness.PerSecond)
	add("CPU", 100, 200, harness.Micros)
	add("Disk", 800, 400, harness.MB)
	svg := kubernetesChart(summed(&r))
	expect(t, svg, "2.00x (etcd: 1,000/s)", "0.50x (etcd: 800 MB)")
	axis := strconv.Itoa(plotLeft + plotWidth/2)
	bars := regexp.MustCompile(`<rect x="(\d+)".* fill="(.*)"`).FindAllStringSubmatch(svg, -1)
	if len(bars) != 3 {
		t.Fatalf("got %d bars, want 3", len(bars))
	}
	for i, bar := range bars {
		if wins := i != 1; (bar[1] == axis) != wins || (bar[2] == winColor) != wins {
			t.Errorf("this bar points the wrong way, or has the wrong color: %s", bar[0])
		}
	}
}
