package release

import (
	"regexp"
	"strings"
	"testing"
)

// elsewhere has the targets of the Makefile that the plan does not name, each with the suite that runs
// its tests. Those without one test nothing.
var elsewhere = map[string]string{
	"unit": "ci", "race-unit": "race-concurrent", "race": "race-concurrent", "ci": "test-long",
	"compat-bulk": "compat", "mutants": "mutants-sample", "guest": "guest-stages",
	"sim-cover": "sim-long", "hunt-sim": "sim", "hunt": "sim", "dist": "dist-test",
	"help": "", "help-all": "", "run": "", "cluster": "", "etcdctl": "", "fmt": "", "generate": "", "release-check": "",
}

func TestPlanHasEverySuite(t *testing.T) {
	makefile := read(t, "../../../Makefile")
	isTarget := func(target string) bool { return strings.Contains(makefile, "\n"+target+":") }
	entry := regexp.MustCompile(`^(?:first|shared|idle|alone) +(\S+)((?: \w+=\S+)*)\n`)
	planned := map[string]bool{}
	for line := range strings.Lines(read(t, "../../../.ci/release-plan")) {
		if line == "\n" || line[0] == '#' {
			continue
		}
		m := entry.FindStringSubmatch(line)
		if m == nil || planned[m[1]] || !isTarget(m[1]) {
			t.Fatalf("want a lane, a new target and its sizes: %s", line)
		}
		planned[m[1]] = true
		for size := range strings.FieldsSeq(m[2]) {
			if name, _, _ := strings.Cut(size, "="); !strings.Contains(makefile, "$("+name+")") {
				t.Errorf("%s: the Makefile does not use %s", m[1], name)
			}
		}
	}
	for part := range strings.FieldsSeq(regexp.MustCompile(`\nci:(.*)##`).FindStringSubmatch(makefile)[1]) {
		planned[part] = planned["ci"]
	}
	for _, m := range regexp.MustCompile(`(?m)^([a-z0-9-]+):.*## `).FindAllStringSubmatch(makefile, -1) {
		target := m[1]
		suite, excused := elsewhere[target]
		testsNothing := excused && suite == "" || strings.HasPrefix(target, "bench")
		if !planned[target] && !planned[suite] && !testsNothing {
			t.Errorf("add %s to .ci/release-plan", target)
		}
	}
}
