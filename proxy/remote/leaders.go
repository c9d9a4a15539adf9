package remote

import (
	"context"
	"time"
)

// electionPause is how often a transfer that has woken its range looks for the leader.
const electionPause = 20 * time.Millisecond

// Transfer has whoever leads a range hand it over to the replica on a node, and waits
// until that one leads, or ctx ends. It may be asked for twice. The error is that of ctx, or
// a *rangepb.Error: NotLeader if nobody says that it leads. A range that sleeps is woken first.
func (r *Ranges) Transfer(ctx context.Context, rangeID, to uint64) error {
	answered := make(chan error, 1)
	defer r.StartTransfer(rangeID, to, func(err error) { answered <- err })()
	select {
	case err := <-answered:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// StartTransfer is Transfer without blocking. done runs once. After cancel no node is asked.
func (r *Ranges) StartTransfer(rangeID, to uint64, done func(error)) (cancel func()) {
	var rounds cancellation
	var try func(round int)
	try = func(round int) {
		s := &leaderSearch{r: r, rangeID: rangeID}
		s.send = func(at endpoint) func() { return at.transfer(rangeID, to, s.answered) }
		s.done = func(err error) {
			if err == nil {
				r.learnLeader(rangeID, to)
			}
			if !notLeader(err) || time.Duration(round)*electionPause >= r.cfg.ReadTimeout {
				done(err)
				return
			}
			if round == 0 {
				r.Wake(rangeID)
			}
			r.cfg.After(electionPause, func() { try(round + 1) })
		}
		rounds.set(round, s.cancel)
		s.start()
	}
	try(0)
	return rounds.cancel
}
