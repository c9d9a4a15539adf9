package simulation

import (
	"fmt"
	"time"
)

// A stage of a script runs under faults for stageSteps at most, and must then end within stageTime.
const (
	stageSteps = 2500
	stageTime  = 30 * time.Second
)

// stage steps the world until done, which is called before each step and may act. The faults
// pause if that takes long.
func (w *world) stage(what string, done func() bool) error {
	defer func(faults bool) { w.opt.Faults, w.timed = faults, false }(w.opt.Faults)
	var healedAt time.Duration
	for i := 0; !done() && w.fail == nil; i++ {
		if i == stageSteps {
			w.opt.Faults, w.timed, healedAt = false, true, w.time.now
			w.healed()
		}
		if limit := stageTime * w.followerSlowdown(); i > stageSteps && w.time.now-healedAt > limit {
			return fmt.Errorf("not within %v without faults: %s; %s", limit, what, w.pending())
		}
		if err := w.step(); err != nil {
			return err
		}
	}
	return w.fail
}

func (w *world) stepFor(d time.Duration) error {
	until := w.time.now + d
	return w.stepUntil("a pause", d+time.Second, func() bool { return w.time.now >= until })
}

// stepUntil takes random steps until done, which is called before each and must hold within a limit.
func (w *world) stepUntil(what string, limit time.Duration, done func() bool) error {
	for began := w.time.now; !done() && w.fail == nil; {
		if w.time.now-began > limit {
			return fmt.Errorf("%s takes more than %v: %s", what, limit, w.pending())
		}
		if err := w.step(); err != nil {
			return err
		}
	}
	return w.fail
}
