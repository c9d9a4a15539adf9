package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/tests/support/wallclock"
)

// wallSkews are the errors of wrong wall clocks, in either direction.
var wallSkews = []time.Duration{0, 0, 0, 2 * time.Second, 6 * time.Minute, 25 * time.Hour, 400 * 24 * time.Hour}

// now returns what time.Now would on the node.
func (n *simNode) now() time.Time {
	monotonic := n.clock.elapsed()
	every := n.w.opt.ClockSteps
	if every == 0 {
		return startTime.Add(monotonic)
	}
	// The skew is a function of the time, so it takes no timer and nothing from the world's draws.
	period := uint64((n.w.time.now + time.Duration(n.index)*every/7) / every)
	draw := rand.NewPCG(n.w.opt.Seed, uint64(n.index)<<32|period).Uint64()
	skew := wallSkews[draw/2%uint64(len(wallSkews))]
	if draw%2 == 0 {
		skew = -skew
	}
	return wallclock.At(startTime.Add(monotonic+skew), monotonic)
}

// settledAge is the age from which a steady time is compared. A new one gives way to an older one when the sequencer
// hears of that, and each server learns of it with the answer to its next question.
const settledAge = 2 * time.Second

// checkSteadyTime checks that the servers with a session agree on the time by which tokens expire. That
// holds while they all reach the sequencer.
func (w *world) checkSteadyTime() error {
	var times []time.Time
	for _, n := range slices.Concat(w.nodes, w.proxies) {
		if n.down {
			continue
		}
		if _, _, ok := n.front().Client.Session(); ok {
			origin, elapsed := n.front().Clocks().Steady(n.now())
			if origin == 0 || elapsed < settledAge { // The cluster version is too low, or has just risen.
				continue
			}
			times = append(times, time.Unix(0, origin).Add(elapsed))
		}
	}
	if len(times) > 0 && slices.MaxFunc(times, time.Time.Compare).Sub(slices.MinFunc(times, time.Time.Compare)) > time.Second {
		return fmt.Errorf("the servers disagree on the steady time: %v", times)
	}
	return nil
}
