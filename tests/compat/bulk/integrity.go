package bulk

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"os/exec"
	"slices"
	"strings"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/deadline"
)

// A member that repairs its derived state answers correctly, so only these show the fault.
const (
	mismatchMessage = "derived state differs"
	mismatchMetric  = "hawser_derived_mismatches_total"
)

// checkReport is the output of `hawser range check`.
type checkReport struct {
	Finished bool
	Ranges   []struct {
		Outcome  string
		Replicas []checkedReplica
	}
}

type checkedReplica struct{ State string }

// checkRanges requires `hawser range check` to find every range consistent. It waits only for
// replicas that are still catching up.
func (r *run) checkRanges() {
	r.note("check ranges")
	endpoint := r.anyMember().member.Client
	r.retry(func(ctx context.Context) error {
		cmd := exec.CommandContext(ctx, compat.ShippedBinary(r.t), "range", "check", "-o", "json",
			"--endpoints", endpoint, "--command-timeout", timeout.String())
		if r.mix.Tenant {
			cmd.Args = append(cmd.Args, "--user", "root:"+password)
		}
		var stderr strings.Builder
		cmd.Env, cmd.Stderr = []string{}, &stderr
		out, err := cmd.Output()
		failure := fmt.Errorf("range check: %v\n%s%s", err, out, &stderr)
		var report checkReport
		if json.Unmarshal(out, &report) != nil || !report.Finished || len(report.Ranges) == 0 {
			r.t.Fatal(failure)
		}
		behind := false
		for _, c := range report.Ranges {
			if c.Outcome == "incomplete" && slices.Contains(c.Replicas, checkedReplica{"unavailable"}) {
				behind = true
			} else if c.Outcome != "consistent" {
				r.t.Fatal(failure)
			}
		}
		if behind {
			return failure
		}
		if err != nil {
			r.t.Fatal(failure)
		}
		return nil
	})
	r.checkNoRepairs()
}

func (r *run) checkNoRepairs() {
	for _, s := range r.members {
		code, metrics, err := s.member.Get(deadline.Context(r.t), "/metrics")
		if err != nil || code != http.StatusOK {
			r.t.Fatalf("metrics of %s: status %d, %v", s.member.Name, code, err)
		}
		if lines := mismatches(s.member.Log(math.MaxInt), metrics); len(lines) > 0 {
			r.t.Fatalf("%s found wrong derived state:\n%s", s.member.Name, strings.Join(lines, ""))
		}
	}
}

// mismatches returns the lines of a log and of a metrics page that report wrong derived state.
func mismatches(log, metrics string) (lines []string) {
	for line := range strings.Lines(log) {
		if strings.Contains(line, mismatchMessage) {
			lines = append(lines, line)
		}
	}
	for line := range strings.Lines(metrics) {
		if strings.HasPrefix(line, mismatchMetric) && !strings.HasSuffix(strings.TrimSpace(line), " 0") {
			lines = append(lines, line)
		}
	}
	return lines
}
