package kube

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// MiddleThird is the base of Soak.
const MiddleThird = "Middle third"

// period is a time at the fixed rate, and its cost.
type period struct {
	step
	cost
}

// Soak runs the fixed rate on one node without a pause, and judges each Sizes.Step of it.
func Soak(ctx context.Context, r *harness.Run) error {
	return r.Alone(ctx, []harness.Spec{{Name: harness.Hawser, Members: 1}}, func(c *harness.Cluster) error {
		var periods []period
		err := withLoad(ctx, r, c, func(ctx context.Context, l *load) (err error) {
			periods, err = l.soak(ctx, r)
			return err
		})
		if err != nil {
			return err
		}
		if err := recordSoak(r, periods); err != nil {
			return err
		}
		took, err := restart(ctx, c)
		r.Show(c.Name, "Restart", took.Seconds(), harness.Seconds)
		return err
	})
}

func (l *load) soak(ctx context.Context, r *harness.Run) (periods []period, err error) {
	begin, m := time.Now(), startMeter(l.cluster)
	from := begin
	var meterErr error
	endPeriod := func(s step) {
		used, err := m.finish(s.Writes)
		meterErr = errors.Join(meterErr, err)
		s.Seconds = time.Since(from).Seconds()
		from, m = time.Now(), startMeter(l.cluster)
		periods = append(periods, period{s, used})
		harness.Say("%v at %v; %.0f MiB of memory, %.0f MB on disk", from.Sub(begin).Round(time.Second), s, used.residentMiB, used.diskMB)
	}
	var last step
	sampling(func() {
		// The last period ends with the drain.
		if due := time.Duration(len(periods)+1) * r.Step; due < r.Time && time.Since(begin) >= due {
			endPeriod(l.take(r.Rate, 0, 0))
		} else {
			m.sample()
		}
	}, func() { last, err = l.run(ctx, r.Rate, r.Time, patience) })
	endPeriod(last)
	if err == nil && last.Unsent > 0 {
		err = fmt.Errorf("writes fell %v behind", patience)
	}
	return periods, errors.Join(err, meterErr)
}

// recordSoak records the failures of all periods, and the medians of what must level off.
func recordSoak(r *harness.Run, periods []period) error {
	n := len(periods)
	if n < 3 {
		return fmt.Errorf("the soak has %d periods, and needs three", n)
	}
	var failed, unsustained int
	var peak float64
	for _, p := range periods {
		failed += int(p.Errors)
		peak = max(peak, p.peakMiB)
		if !p.Sustained {
			unsustained++
		}
	}
	r.Count(harness.Hawser, "Errors", failed)
	r.Count(harness.Hawser, "Periods not sustained", unsustained)
	r.Show(harness.Hawser, "Peak memory", peak, harness.MiB)
	drift := func(name string, unit harness.Unit, figure func(period) float64) {
		var values []float64
		for _, p := range periods {
			values = append(values, figure(p))
		}
		r.Compare(MiddleThird, name, harness.Median(values[n/3:2*n/3]), unit)
		r.Compare("Last third", name, harness.Median(values[2*n/3:]), unit)
	}
	drift("Write rate", harness.PerSecond, func(p period) float64 { return float64(p.Writes) / p.Seconds })
	drift("p99 of writes", harness.Millis, func(p period) float64 { return p.WriteP99Millis })
	drift("Resident memory", harness.MiB, func(p period) float64 { return p.residentMiB })
	drift("Disk space", harness.MB, func(p period) float64 { return p.diskMB })
	return nil
}
