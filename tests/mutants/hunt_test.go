package main

import (
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestHunt(t *testing.T) {
	const whole, rest = "-cpu 10m0s -workers 1 -json", "-cpu 6m0s -workers 1 -json"
	reports := func(seed string) exit {
		return exit{code: 1, stdout: `{"seeds":3,"failure":{"seed":` + seed + `,"error":"stale read\nhistory"}}`, cpu: 4 * time.Minute}
	}
	dies := func(stderr string) exit { return exit{code: 2, stderr: stderr, cpu: time.Minute} }
	nothing, passes, fails := exit{stdout: `{"seeds":9}`, cpu: 6 * time.Minute}, exit{}, exit{code: 1, stdout: "features: splits\n9 steps\nlost write\nhistory"}
	for name, c := range map[string]struct {
		// mutated and unmutated have the outcome for each command line. Any other is killed.
		mutated, unmutated map[string]exit
		want               result
		wantErr            bool
	}{
		"a survivor": {mutated: map[string]exit{whole: nothing}, want: result{cpu: 6 * time.Minute}},
		"a catch by the largest seed": {
			mutated: map[string]exit{whole: reports("18446744073709551615")}, unmutated: map[string]exit{"-seed 18446744073709551615": passes},
			want: result{cpu: 4 * time.Minute, catch: &failure{"18446744073709551615", "stale read"}},
		},
		"a panic": {
			mutated:   map[string]exit{whole: dies("running seed 7\nrunning seed 8\na warning\npanic: m would fall\n\ngoroutine 1")},
			unmutated: map[string]exit{"-seed 8": passes},
			want:      result{cpu: time.Minute, catch: &failure{"8", "panic: m would fall"}},
		},
		"a watchdog": {
			mutated: map[string]exit{whole: dies("running seed 7\nthe seed hangs\n")}, unmutated: map[string]exit{"-seed 7": passes},
			want: result{cpu: time.Minute, catch: &failure{"7", "the seed hangs"}},
		},
		"a fault, then a catch": {
			mutated:   map[string]exit{whole: reports("7"), rest: reports("8")},
			unmutated: map[string]exit{"-seed 7": fails, "-seed 8": passes},
			want:      result{cpu: 8 * time.Minute, catch: &failure{"8", "stale read"}, faults: []failure{{"7", "lost write"}}},
		},
		"faults spend the budget": {
			mutated:   map[string]exit{whole: reports("7"), rest: reports("8"), "-cpu 2m0s -workers 1 -json": reports("7")},
			unmutated: map[string]exit{"-seed 7": fails, "-seed 8": dies("panic: bad")},
			want:      result{cpu: 12 * time.Minute, faults: []failure{{"7", "lost write"}, {"8", "panic: bad"}, {"7", "lost write"}}},
		},
		"a death before any seed":  {mutated: map[string]exit{whole: dies("flag provided but not defined")}, want: result{cpu: time.Minute}, wantErr: true},
		"success without a report": {mutated: map[string]exit{whole: {stderr: "running seed 7\n"}}, wantErr: true},
		"a killed search":          {wantErr: true},
		"a killed confirmation":    {mutated: map[string]exit{whole: reports("7")}, want: result{cpu: 4 * time.Minute}, wantErr: true},
	} {
		scripted := func(outcomes map[string]exit) explorer {
			return func(args ...string) (exit, error) {
				if e, ok := outcomes[strings.Join(args, " ")]; ok {
					return e, nil
				}
				return exit{}, errors.New("killed")
			}
		}
		got := hunt(mutant{}, 10*time.Minute, scripted(c.mutated), scripted(c.unmutated))
		if (got.err != nil) != c.wantErr {
			t.Errorf("%s: error %v", name, got.err)
		}
		if got.err = nil; !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got%v\nwant%v", name, got, c.want)
		}
	}
}

func TestVerdict(t *testing.T) {
	catches := func(n int, others ...result) []result {
		return append(slices.Repeat([]result{{mutant: mutant{required: true}, catch: &failure{}}}, n), others...)
	}
	for name, c := range map[string]struct {
		results []result
		passes  bool
	}{
		"nine of ten":         {catches(9, result{}), true},
		"eight of nine":       {catches(8, result{}), false},
		"a fault is no catch": {catches(8, result{faults: []failure{{}}}), false},
		"a product's fault":   {catches(20, result{catch: &failure{}, faults: []failure{{}}}), false},
		"a required survivor": {catches(20, result{mutant: mutant{required: true}}), false},
		"one does not build":  {catches(20, result{err: errors.New("go build")}), false},
	} {
		if err := verdict(c.results); (err == nil) != c.passes {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestTable(t *testing.T) {
	got := table([]result{
		{mutant: mutant{name: "a", rule: "R1"}, cpu: 90 * time.Second, catch: &failure{"7", "x|y"}},
		{mutant: mutant{name: "b", rule: "R2"}, cpu: time.Hour, faults: []failure{{"8", "z"}}},
		{mutant: mutant{name: "c", rule: "R3"}, err: errors.New("go build\ndetails")},
	})
	want := "| Rule | Mutant | CPU time to catch | Failure |\n|---|---|---|---|\n" +
		"| R1 | `a` | 90 s | x\\|y |\n| R2 | `b` | survived |  |\n| R3 | `c` | not judged | go build |\n" +
		"\nCaught 1 of 3.\nSeeds that fail without a mutant: 8.\n"
	if got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}
