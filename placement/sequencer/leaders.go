package sequencer

import "github.com/hawser-kv/hawser/proto/placementpb"

// rangeLeaders sends messages to the registered leaders of ranges.
type rangeLeaders struct {
	sessions  *sessions
	speech    *speech
	proposals *proposals
}

// send sends a message to the leader of an open range, behind all earlier ones about the range.
func (l *rangeLeaders) send(x *ledger, body placementpb.FromSequencerBody) {
	n := l.sessions.get(x.reg.node)
	l.speech.say(&x.outbox, n, l.speech.to(n, body), 0)
}

// unlatch tells the leader of an open range to release the owner's latch.
func (l *rangeLeaders) unlatch(x *ledger, owner *placementpb.TxnID) {
	l.send(x, &placementpb.FromSequencer_Unlatch{Unlatch: &placementpb.Unlatch{RangeId: x.id, Owner: owner}})
}

// decide gives a range its part of the entry that was just proposed. The leader gets it once that is
// committed, or with its next registration.
func (l *rangeLeaders) decide(x *ledger, entry *placementpb.Decided) {
	p := l.proposals.open()
	p.decided = append(p.decided, entry)
	x.decided = append(x.decided, decided{entry: entry})
	x.outbox.barrier = l.proposals.newest
	if x.open {
		l.send(x, &placementpb.FromSequencer_Decided{Decided: entry})
	}
}
