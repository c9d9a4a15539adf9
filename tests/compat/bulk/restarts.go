package bulk

import (
	"slices"

	"github.com/hawser-kv/hawser/tests/support/deadline"
)

func (r *run) restartCleanly() { r.restart(false) }
func (r *run) crash()          { r.restart(true) }

// restart stops one member or all, and starts them again. A member that is down alone may miss
// writes and a compaction.
func (r *run) restart(kill bool) {
	stopped := []*server{r.anyMember()}
	if r.chance(30) {
		stopped = slices.Clone(r.members)
	}
	r.finishWatches(stopped)
	if r.chance(40) {
		r.deleteWide() // its tombstones are still being written at the stop
	}
	r.checkNoRepairs() // the counters end with the process
	for _, s := range stopped {
		r.note("stop %s, kill=%t", s.member.Name, kill)
		s.conn.Close()
		if kill {
			s.member.Kill()
		} else {
			r.must(s.member.Terminate(deadline.Context(r.t)))
		}
		r.members = without(r.members, s)
	}
	r.history.maySkip = r.history.maySkip || kill
	if len(r.members) > 0 {
		r.awaitServing()
		for range r.rng.IntN(4) {
			r.perform(oneOf(r.rng, (*run).grow, (*run).writeLargeValues, (*run).deleteWide, (*run).compact))
		}
	}
	for _, s := range stopped {
		r.note("start %s", s.member.Name)
		r.must(s.member.Start())
		r.members = append(r.members, r.dial(s.member.Client, s.member))
	}
	r.awaitServing()
	if r.mix.Tenant {
		r.login()
	}
	r.stats.Restarts++
}

func (r *run) awaitServing() {
	for _, s := range r.members {
		r.must(r.cluster.Await(r.t.Context(), s.member))
	}
}
