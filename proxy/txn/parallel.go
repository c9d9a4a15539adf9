package txn

import "slices"

// StartAll begins the attempt by requesting all latches at once, unless the caller has left. The
// driver must mark these requests as not waiting, or give them an age, so that leaders reject those
// that could deadlock (R7). Each is answered with LatchedAt.
//
// The first rejection ends the attempt. Its owner cannot latch again, because an unlatch that is
// still in flight could release the new latch.
func (c *Coordinator) StartAll() []Action {
	if c.cancelled {
		return nil
	}
	c.expect(stateNew, "StartAll")
	c.state, c.held = stateLatching, make([]bool, len(c.parts))
	acts := make([]Action, len(c.parts))
	for i := range acts {
		acts[i] = Action{Kind: ActLatch, Participant: &c.parts[i], Index: i}
	}
	return acts
}

// LatchedAt takes the answer to one ActLatch of StartAll.
func (c *Coordinator) LatchedAt(index int, l Latch) []Action {
	p := &c.parts[index]
	if c.state == stateEnded {
		if l.Err != nil {
			return nil
		}
		return []Action{{Kind: ActUnlatch, Participant: p}}
	}
	c.expect(stateLatching, "LatchedAt")
	switch {
	case l.Err == nil:
	case l.Refusal == Final:
		return c.end(c.unlatchHeld(), Outcome{Verdict: Refused, Err: l.Err})
	default:
		return c.end(c.unlatchHeld(), Outcome{Verdict: Again, Err: l.Err})
	}
	p.term, p.session, c.held[index] = l.Term, l.Session, true
	if c.next++; c.next < len(c.parts) {
		return nil
	}
	c.state = stateEvaluating
	return []Action{{Kind: ActEvaluate}}
}

// unlatchHeld gives back the latches that StartAll has obtained so far.
func (c *Coordinator) unlatchHeld() (acts []Action) {
	for i, held := range slices.Backward(c.held) {
		if held {
			acts = append(acts, Action{Kind: ActUnlatch, Participant: &c.parts[i]})
		}
	}
	return acts
}
