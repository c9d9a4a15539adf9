package main

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

// serialName is the work that measures the stages of a write that cannot use a second core.
const serialName = "serial"

// serialStages recognize their samples in the output of `pprof -traces`: labels, then frames from the leaf up.
var serialStages = map[string]func(sample string) bool{
	"range workers us":    regexp.MustCompile(`(?s)worker: +ranges.*store\.\(\*shard\)\.work`).MatchString,
	"sequencer worker us": regexp.MustCompile(`(?s)worker: +meta.*store\.\(\*shard\)\.work`).MatchString,
	"sequencer lock us":   underSequencerLock,
	"WAL writer us":       regexp.MustCompile(`record\.\(\*LogWriter\)\.flushLoop|\(\*commitPipeline\)\.prepare`).MatchString,
}

var (
	serviceFrame = regexp.MustCompile(`/placement\.\(\*(Service|Member)\)\.\w+`)
	// unlockedFrame has the functions of the service that do their work without its lock.
	unlockedFrame = regexp.MustCompile(`\.(unlockAndDeliver|expectEntry|Apply)$`)
	sampleTime    = regexp.MustCompile(`(?m)^ *([0-9.]+m?s) `)
)

// underSequencerLock goes by the innermost call of the placement service, because a delivery may call it again.
func underSequencerLock(sample string) bool {
	frame := serviceFrame.FindString(sample)
	return frame != "" && !unlockedFrame.MatchString(frame) && !strings.Contains(sample, ".proposeUnlocking")
}

// stageTimes sums the samples of each stage.
func stageTimes(traces string) (map[string]time.Duration, error) {
	times := map[string]time.Duration{}
	for sample := range strings.SplitSeq(traces, "-+-") {
		match := sampleTime.FindStringSubmatch(sample)
		if match == nil { // the header
			continue
		}
		took, err := time.ParseDuration(match[1])
		if err != nil {
			return nil, err
		}
		for name, has := range serialStages {
			if has(sample) {
				times[name] += took
			}
		}
	}
	return times, nil
}

// serialWork writes for the length of a CPU profile. It reports each stage's time per write on the member
// that spends most on it, and nothing for a stage without a sample.
func serialWork(ctx context.Context, b *bench, s *server, p pool) (*result, error) {
	dir := cmp.Or(b.Profiles, s.Dir)
	length := max(b.ProfileTime.Truncate(time.Second), time.Second)
	r, err := b.measureInto(dir, s, func() (*measured, error) {
		return closedLoop(ctx, p, b.Clients, math.MaxInt, length, b.putRandom)
	})
	if err != nil {
		return nil, err
	}
	r.Extra = map[string]float64{}
	for i := range s.Members {
		file := filepath.Join(dir, b.current.profileName(s, i))
		traces, err := exec.CommandContext(ctx, "go", "tool", "pprof", "-symbolize=none", "-unit=ms", "-traces", file).CombinedOutput()
		if err != nil {
			return nil, fmt.Errorf("pprof: %w: %s", err, traces)
		}
		times, err := stageTimes(string(traces))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		for name, took := range times {
			r.Extra[name] = max(r.Extra[name], float64(took.Microseconds())/r.Operations)
		}
	}
	return r, nil
}
