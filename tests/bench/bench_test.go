package main

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/bench/report"
)

func TestThePlanLeavesRoomInTwoHours(t *testing.T) {
	all, err := choose(sections, "all")
	if err != nil || len(all) != len(sections)-6 {
		t.Fatalf("all has %d of %d sections, and may lack only the soak, the 100 million keys and the four of large stores' work: %v", len(all), len(sections), err)
	}
	longest := slices.MaxFunc(all, func(a, b section) int { return int(a.planned() - b.planned()) })
	if total := planned(all) + longest.planned(); total > budget || budget >= 2*time.Hour {
		t.Errorf("the sections and one repetition of %s are planned for %v, and the budget is %v", longest.name, total, budget)
	}
}

func TestThePublishedResultsAreThoseOfTheSections(t *testing.T) {
	records, err := report.Load("../..")
	if err != nil {
		t.Fatal(err)
	}
	if !slices.EqualFunc(records, sections, func(r harness.Record, s section) bool { return r.Section == s.name }) {
		t.Error("results.json must have each section once, in their order")
	}
	for _, r := range records {
		if r.Build == "" || r.Date == "" || r.Command == "" || r.Command == "make bench-quick" || r.Stolen > maxStolen {
			t.Errorf("%s lacks its origin, or must not be published", r.Section)
		}
	}
	if len(headlineSections()) != len(headlines) {
		t.Error("a headline names no section")
	}
}

func TestRunsThatMustNotBePublishedAreRefused(t *testing.T) {
	for args, want := range map[string]string{
		"-quick":                 "another directory",
		"-rounds 1":              "another directory",
		"-hawser /proc/self/exe": "not built as in the packages",
		"-run nothing":           "no section",
		"kubernetes":             "only flags",
	} {
		if err := run(t.Context(), strings.Fields(args)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", args, err, want)
		}
	}
}

// standIns is a session whose sections only count their runs.
type standIns struct {
	*session
	ran []string
	// stolen has the host's part of the CPU in the next runs, and failure is the outcome of the section "b".
	stolen  []float64
	failure error
}

func newStandIns(t *testing.T) *standIns {
	t.Chdir("../..") // for the README
	s := &standIns{session: &session{options: &options{dir: t.TempDir(), out: filepath.Join(t.TempDir(), "out")}, deadline: time.Now().Add(budget)}}
	s.stolenDuring = func(work func() error) (stolen float64, _ error) {
		if len(s.stolen) > 0 {
			stolen, s.stolen = s.stolen[0], s.stolen[1:]
		}
		return stolen, work()
	}
	return s
}

// expect runs the sections a, b and c, and checks which of them ran and which have results.
func (s *standIns) expect(t *testing.T, ran, saved string) {
	t.Helper()
	var all []section
	for _, name := range []string{"a", "b", "c"} {
		all = append(all, section{name: name, plan: func(harness.Sizes) time.Duration { return minute }, run: func(context.Context, *harness.Run) error {
			if s.ran = append(s.ran, name); name == "b" {
				return s.failure
			}
			return nil
		}})
	}
	s.ran = nil
	failure := s.measure(t.Context(), all)
	records, err := report.Load(s.out)
	var names string
	for _, r := range records {
		names += r.Section
	}
	if got := strings.Join(s.ran, ""); got != ran || names != saved || err != nil || (failure == nil) != (len(saved) == len(all)) {
		t.Errorf("ran %q and saved %q (%v, %v), want %q and %q", got, names, failure, err, ran, saved)
	}
}

func TestARunContinuesWithWhatItsBinaryLacks(t *testing.T) {
	s := newStandIns(t)
	s.failure = errors.New("broken")
	s.expect(t, "abc", "ac")
	s.failure = nil
	s.expect(t, "b", "acb")
	s.expect(t, "", "acb")
	s.binaryDigest[0]++
	s.expect(t, "abc", "acb")
	s.again = true
	s.expect(t, "abc", "acb")
}

func TestADisturbedSectionIsRepeatedOnceAndThenRefused(t *testing.T) {
	s := newStandIns(t)
	s.stolen = []float64{0.06, 0.05, 0.06, 0.06}
	s.expect(t, "aabbc", "ac")
}

func TestADisturbedSectionIsNotRepeatedBeyondTheBudget(t *testing.T) {
	s := newStandIns(t)
	s.stolen = []float64{0.06}
	s.deadline = time.Now().Add(2 * minute)
	s.expect(t, "abc", "bc")
}

func TestOnlyADifferenceBeyondTheSpreadCounts(t *testing.T) {
	for _, tc := range []struct {
		unit harness.Unit
		now  []float64
		want string
	}{
		{harness.PerSecond, []float64{12, 20, 30}, "| 10.0/s (9.00–12.0) | 20.0/s (12.0–30.0) | 2.00 | tie |"},
		{harness.PerSecond, []float64{13, 20, 30}, "| 2.00 | better |"},
		{harness.Millis, []float64{13, 20, 30}, "| 2.00 | WORSE |"},
		{harness.PerSecond, []float64{8, 5, 4}, "| 0.50 | WORSE |"},
		{harness.Millis, []float64{8, 5, 4}, "| 0.50 | better |"},
		{harness.Millis, []float64{5}, "| 5.00 ms | 0.50 | one round |"},
	} {
		c := comparison{unit: tc.unit, rounds: [builds][]float64{previous: {12, 9, 10}, current: tc.now}}
		if got := table([]comparison{c}); !strings.Contains(got, tc.want) {
			t.Errorf("want %q in:\n%s", tc.want, got)
		}
	}
}

func TestAComparisonWithoutItsFigureFails(t *testing.T) {
	s := headlineSections()[0]
	s.run = func(context.Context, *harness.Run) error { return nil }
	o := options{dir: t.TempDir()}
	if _, err := o.compare(t.Context(), s, [builds]string{}); err == nil || !strings.Contains(err.Error(), "lacks the figure") {
		t.Errorf("got %v", err)
	}
}
