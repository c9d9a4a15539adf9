package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestGeneratedFilesAreCurrent(t *testing.T) {
	const docs = "../../../docs"
	files, err := generate(docs, "", "")
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range files {
		if got, err := os.ReadFile(filepath.Join(docs, name)); err != nil || string(got) != want {
			t.Errorf("docs/%s is out of date (read error: %v): run go run ./tests/bench/report", name, err)
		}
	}
}

func putSet() resultSet {
	return resultSet{ID: "s", Members: 1, Targets: []target{{"hawser-1", "1 range"}}, Rows: []row{{Work: "put", Label: "put"}}}
}

func TestRecordTakesTheMedianOfRatiosWithinRounds(t *testing.T) {
	var r run
	r.Options.Members = 1
	// The ratios are 0.5, 0.9 and 2; the ratio of the medians would be 1.8.
	for round, rates := range [][2]float64{{8000, 4000}, {2000, 1800}, {1800, 3600}} {
		r.Results = append(r.Results,
			measurement{"put", "etcd", round, rates[0], 1, 100},
			measurement{"put", "hawser-1", round, rates[1], 1, 60})
	}
	s := putSet()
	if err := s.record(r); err != nil {
		t.Fatal(err)
	}
	if got, want := table(s), "| put | 2,000 | **0.90x** | 0.60x |\n"; !strings.HasSuffix(got, want) {
		t.Errorf("table:\n%swant the row %q", got, want)
	}
}

func TestRecordRejectsAnUnsuitableRun(t *testing.T) {
	for members, want := range map[int]string{1: "no round has work put", 3: "-members 1"} {
		r := run{Results: []measurement{{"put", "hawser-1", 1, 10, 1, 60}}}
		r.Options.Members = members
		s := putSet()
		if err := s.record(r); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%d members: error %v, want %q", members, err, want)
		}
	}
}
