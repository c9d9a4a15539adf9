package planner

import (
	"slices"

	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// A trial is judged once nothing has been split or moved for trialTime. Transactions are counted over that long too.
	trialTime = 30 * Second
	// It has failed if the cluster is still saturated, and does less than keptRate of the work that it did before.
	keptRate = 0.95
	// Boundaries cut too many transactions from maxCrossingShare of the work beside them.
	maxCrossingShare = 1.0 / 6
	// A failure is remembered for firstRegret. Each further one doubles that, up to longestRegret.
	firstRegret, longestRegret = 60 * Minute, 24 * 60 * Minute
)

// Trial judges the splits for CPU by their result. If they have not paid, plans merge their ranges again,
// and make no such split for a while. The zero value has seen none. Forgetting it only costs another trial.
type Trial struct {
	// open is set from the first split, at began, until the judgement. rate was the cluster's work per second then.
	open  bool
	began Millis
	rate  float64
	// changedAt is when a range was last being split or moved.
	changedAt Millis
	// crossings was Cluster.Crossings at countedAt.
	crossings uint64
	countedAt Millis
	// failed is set until regretUntil, for the boundaries from undoFrom on. regret is the length of that time.
	failed                        bool
	undoFrom, regretUntil, regret Millis
	// sets is Cluster.sets as of the last plan before the failure.
	sets float64
}

// Failed reports whether splits for CPU have lately cost more than they gained.
func (t Trial) Failed() bool { return t.failed }

// After returns the trial for the next plan. c has the present one, and actions are its plan.
// A failure is forgotten once the cluster has grown, because the parts can then go to other members.
func (t Trial) After(c *Cluster, actions []Action) Trial {
	if t.failed && c.sets() > t.sets {
		t.regret, t.regretUntil = 0, c.Now
	}
	if t.failed = t.failed && c.Now < t.regretUntil; !t.failed {
		t.sets = c.sets()
	}
	if !t.open && !t.failed && slices.ContainsFunc(actions, func(a Action) bool { return a.Parts > 0 }) {
		t.open, t.began, t.rate = true, c.Now, c.rate()
	}
	if c.changing(actions) {
		t.changedAt = c.Now
	}
	if t.open && c.Now-t.changedAt >= trialTime {
		t.open = false
		if c.shortOfCPU() && c.dividedSince(t.began) && c.rate() < keptRate*t.rate {
			t.fail(c.Now, t.began)
		}
	}
	if elapsed := c.Now - t.countedAt; elapsed >= trialTime {
		perSecond := float64(c.Crossings-t.crossings) * float64(Second) / float64(elapsed)
		t.crossings, t.countedAt = c.Crossings, c.Now
		if !t.failed && c.shortOfCPU() && perSecond > max(maxCrossingShare*c.dividedRate(), minHotLoad) {
			t.fail(c.Now, 0)
		}
	}
	return t
}

func (t *Trial) fail(now, undoFrom Millis) {
	t.regret = min(max(2*t.regret, firstRegret), longestRegret)
	t.open, t.failed, t.undoFrom, t.regretUntil = false, true, undoFrom, now+t.regret
}

// undoes reports whether a range is to be merged into its left neighbour.
func (t Trial) undoes(r *Range) bool { return t.failed && r.dividedSince(t.undoFrom) }

func (r *Range) dividedSince(at Millis) bool { return r.DividedAt != 0 && r.DividedAt >= at }

func (c *Cluster) dividedSince(at Millis) bool {
	return slices.ContainsFunc(c.Ranges, func(r Range) bool { return r.dividedSince(at) })
}

// sets returns the voting members for each replica of a range, whether they are up or not.
func (c *Cluster) sets() float64 {
	voters := countMembers(c.Members, func(m *Member) bool { return m.Role == roleVoter })
	return float64(voters) / float64(max(c.Replicas, 1))
}

func (c *Cluster) rate() (sum float64) {
	for i := range c.Ranges {
		sum += c.Ranges[i].Rate
	}
	return sum
}

// dividedRate returns the rate of the ranges that have a boundary from a split for CPU.
func (c *Cluster) dividedRate() (sum float64) {
	for i := range c.Ranges {
		if c.Ranges[i].DividedAt != 0 || i+1 < len(c.Ranges) && c.Ranges[i+1].DividedAt != 0 {
			sum += c.Ranges[i].Rate
		}
	}
	return sum
}

// shortOfCPU reports whether some member's CPU is saturated now. Otherwise a lower rate is the clients' choice.
func (c *Cluster) shortOfCPU() bool {
	return slices.ContainsFunc(c.Members, func(m Member) bool { return m.Heard && isCPU(m.Saturated) && m.Peak >= load.Saturated })
}

// changing reports whether a range is being split by load or moved, or is about to be.
func (c *Cluster) changing(actions []Action) bool {
	return slices.ContainsFunc(actions, func(a Action) bool {
		return a.Kind != placementpb.PlacementJob_KIND_SPLIT || !c.Ranges[a.Range].Indivisible
	}) || slices.ContainsFunc(c.Ranges, func(r Range) bool {
		_, to := r.PendingMove()
		return to != 0
	})
}
