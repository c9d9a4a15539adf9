package replica

import (
	"fmt"

	"github.com/hawser-kv/hawser/internal/stages"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// answers is what the leader has to say, and to whom, once an outcome is visible:
// the outcome as its proposals and requests see it. It outlives the leadership: what
// is applied is answered, whoever leads by then.
type answers struct {
	// term is that of the leadership, and finished how many of its proposals the
	// outcome has; 0 if none.
	term     uint64
	finished int
	writes   []answer
	// reports are the meta indices of decided entries that were applied. Those of ingests are apart.
	reports, ingests []uint64
	// deposits are the latches whose deposits were applied.
	deposits []*request
	// refused: a command was refused that the leader has proposed.
	refused bool
}

// answer is for one write: its revision, or why it was not applied.
type answer struct {
	request  *request
	revision int64
	err      error
}

// match finds the entries of an outcome that the leader has proposed. It is called
// when the outcome is staged, before anything else can end the leadership. An error
// is a fault: the log has, under a proposal's number, what was not proposed.
func (p *proposals) match(entries []appliedEntry) (answers, error) {
	var a answers
	own := p.inflight.all()[p.applied:]
	for i := range entries {
		e := &entries[i]
		if e.term != p.term || len(own) == 0 {
			continue // of an earlier leader
		}
		mine := own[0]
		own = own[1:]
		if mine.seq != e.seq {
			panic(fmt.Sprintf("replica: range %d: proposal %d applied, %d is next", p.desc.RangeId, e.seq, mine.seq))
		}
		if e.refusedWhole == "" && e.commands != len(mine.items) {
			return a, fmt.Errorf("%w: proposal %d has %d commands in the log, %d were proposed", ErrCorrupt, mine.seq, e.commands, len(mine.items))
		}
		a.term = p.term
		a.finished++
		p.applied++
		a.add(mine, e)
	}
	return a, nil
}

// add adds what became of the commands of one proposal.
func (a *answers) add(p *proposal, e *appliedEntry) {
	refused := e.refused
	for i := range p.items {
		c := &p.items[i]
		var err error
		switch {
		case e.refusedWhole != "":
			err = fmt.Errorf("%w: refused at apply: %s", ErrDropped, e.refusedWhole)
		case len(refused) > 0 && refused[0].command == i:
			err = fmt.Errorf("%w: refused at apply: %s", ErrDropped, refused[0].why)
			refused = refused[1:]
		}
		a.refused = a.refused || err != nil
		switch {
		case c.decided == nil || c.decided.metaIndex == 0 || err != nil:
		case c.decided.ingested:
			a.ingests = append(a.ingests, c.decided.metaIndex)
		default:
			a.reports = append(a.reports, c.decided.metaIndex)
		}
		if c.deposit != nil && c.deposit.latch != nil && err == nil {
			a.deposits = append(a.deposits, c.deposit.latch)
		}
		if c.request != nil {
			a.writes = append(a.writes, answer{request: c.request, revision: c.revision, err: err})
		}
	}
}

// say gives the answers, now that what they speak of is visible.
func (l *leader) say(a *answers) {
	if l.term != 0 && l.term == a.term {
		l.proposals.finish(a.finished, l.state.visible.resolved)
		for _, metaIndex := range a.reports {
			l.report(metaIndex)
		}
		l.ingests = append(l.ingests, a.ingests...)
		l.reportIngests()
		if a.refused {
			// The leader throws away what it evaluated on top of it and registers anew,
			// which resolves the revision.
			l.dropStaged()
			l.distrust("a command was refused at apply")
		}
	}
	for _, q := range a.deposits {
		q.answerDeposit(nil)
	}
	var now stages.Stamp
	for i := range a.writes {
		w := &a.writes[i]
		w.request.timing().LeaveAt(&now)
		if w.err != nil {
			l.requests.finish(w.request, nil, rangepb.WriteAnswer{Err: w.err})
			continue
		}
		l.requests.finish(w.request, w.request.result, rangepb.WriteAnswer{Revision: w.revision})
	}
}
