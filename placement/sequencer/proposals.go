package sequencer

import (
	"fmt"
	"reflect"

	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// proposals are the entries that S proposed in its term and that are not
// applied yet. They are numbered from 1, go into the meta log in that order,
// each once, and are applied in that order (R0). A number that something waits
// for is called a barrier.
type proposals struct {
	epoch  uint64
	newest uint64 // number
	queue  []proposal
	unsent int // the last ones, not yet given out by send
	// due: the driver has called Cut since the last Ready.
	due bool
	// reports is an entry that is not proposed yet, or has no command. Nobody waits for a report, so
	// it collects them until the next tick, or the next command that may depend on them.
	reports proposal
}

const (
	// maxJoined bounds the requests that join an entry, and maxReports the reports in one.
	maxJoined  = 255
	maxReports = 64
	// maxOvertaken bounds the search for an entry to join.
	maxOvertaken = 8
)

// proposal is one entry and what S does when it is applied.
type proposal struct {
	command *placementpb.MetaCommand
	// then is what its proposers do when it is applied.
	then []func()
	// ledgers are those whose reports it has.
	ledgers []*ledger
	// decided entries it makes; they get its index.
	decided []*placementpb.Decided
	// joined counts the requests after the first, and bytes the effects of transactions.
	joined, bytes int
	// answers leave when it is applied, unless the session that they answer is over.
	answers []Envelope
	// separate is kept only in the invariants build.
	separate []separatePart
}

// propose adds an entry and returns its number. then is called when the entry is applied, if the term lasts.
func (q *proposals) propose(cmd placementpb.Command, then ...func()) uint64 {
	return q.add(proposal{command: &placementpb.MetaCommand{Command: cmd}, then: then})
}

func (q *proposals) add(p proposal) uint64 {
	if !commutes(p.command) {
		q.flushReports()
	}
	p.command.Epoch = q.epoch
	q.newest++
	q.queue = append(q.queue, p)
	q.unsent++
	return q.newest
}

// raise proposes to raise the bound (R2), if there is one to propose.
func (q *proposals) raise(bound int64) {
	if bound != 0 {
		q.propose(&placementpb.MetaCommand_RaiseBound{RaiseBound: &placementpb.RaiseBound{Bound: bound}})
	}
}

// open returns the newest entry while it is not sent and can still grow, else
// nil.
func (q *proposals) open() *proposal {
	if q.unsent == 0 {
		return nil
	}
	return &q.queue[len(q.queue)-1]
}

// openCommand returns the command of the open entry, or nil.
func (q *proposals) openCommand() *placementpb.MetaCommand {
	if p := q.open(); p != nil {
		return p.command
	}
	return nil
}

// commutes reports whether a command neither depends on reports, nor ends a lease or changes a range
// or a rule. Lease grants, pairs and transactions are as valid before it as after it, unless they
// name a lease that it grants.
func commutes(cmd *placementpb.MetaCommand) bool {
	return isPlainTransaction(cmd) || grantsLeases(cmd) || recordsLeases(cmd) || cmd.GetReported() != nil || cmd.GetRaiseBound() != nil
}

func grantsLeases(cmd *placementpb.MetaCommand) bool  { return cmd.GetGrantLeases() != nil }
func recordsLeases(cmd *placementpb.MetaCommand) bool { return cmd.GetRecordLeases() != nil }

// joinable returns the newest unsent entry of a kind, if it has room and all later ones commute.
func (q *proposals) joinable(kind func(*placementpb.MetaCommand) bool) *proposal {
	for back := range min(q.unsent, maxOvertaken) {
		p := &q.queue[len(q.queue)-1-back]
		if kind(p.command) && p.joined < maxJoined {
			return p
		}
		if kind(p.command) || !commutes(p.command) {
			break
		}
	}
	return nil
}

// grantsAfter reports whether an entry after p grants the lease, so that p must not name it.
func (q *proposals) grantsAfter(p *proposal, lease int64) bool {
	for i := len(q.queue) - 1; &q.queue[i] != p; i-- {
		for _, l := range q.queue[i].command.GetGrantLeases().GetLeases() {
			if l.Lease == lease {
				return true
			}
		}
	}
	return false
}

// report collects the report of a decided entry.
func (q *proposals) report(x *ledger, metaIndex uint64) {
	r := &placementpb.Reported{RangeId: x.id, MetaIndex: metaIndex}
	if first := q.reports.command.GetReported(); first != nil {
		first.More = append(first.More, r)
	} else {
		q.reports.command = &placementpb.MetaCommand{Command: &placementpb.MetaCommand_Reported{Reported: r}}
	}
	q.reports.then = append(q.reports.then, func() { x.forget(metaIndex) })
	if q.reports.ledgers = append(q.reports.ledgers, x); len(q.reports.ledgers) >= maxReports {
		q.flushReports()
	}
}

// flushReports proposes the collected reports.
func (q *proposals) flushReports() {
	if p := q.reports; p.command != nil {
		q.reports = proposal{}
		q.add(p)
	}
}

// send appends the entries that were not sent yet.
func (q *proposals) send(to []*placementpb.MetaCommand) []*placementpb.MetaCommand {
	if invariants.Enabled {
		verifyShared(q.queue[len(q.queue)-q.unsent:])
	}
	for _, p := range q.queue[len(q.queue)-q.unsent:] {
		to = append(to, p.command)
	}
	q.unsent = 0
	return to
}

// applied takes the oldest entry, which is cmd, applied at the index.
func (q *proposals) applied(index uint64, cmd *placementpb.MetaCommand) proposal {
	if len(q.queue) <= q.unsent {
		panic(fmt.Sprintf("sequencer: entry %d (%T) of epoch %d was never proposed", index, cmd.Command, cmd.Epoch))
	}
	p := q.queue[0]
	q.queue[0] = proposal{}
	q.queue = q.queue[1:]
	if reflect.TypeOf(p.command.Command) != reflect.TypeOf(cmd.Command) {
		panic(fmt.Sprintf("sequencer: entry %d is %T, proposed was %T", index, cmd.Command, p.command.Command))
	}
	for _, d := range p.decided {
		d.MetaIndex = index
	}
	return p
}
