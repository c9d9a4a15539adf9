package router

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file has the pure parts of a transaction over several ranges (revisions.md R7): its
// participants, and the commit that divides its effects over them. The router coordinates
// the transaction.

// participant is a range that the transaction reads or writes.
type participant struct {
	Range *rangepb.RangeDescriptor
	// Spans are what the transaction touches in it.
	Spans []mvcc.Access

	// Term and Session come with the latch and go into the commit: the sequencer accepts
	// it only while the range is open under them (R7).
	Term, Session uint64
}

// commitOf divides effects over the participants, which are in key order and do not overlap. Each step
// has effects, and gets the next revision after the step before.
func commitOf(owner *placementpb.TxnID, parts []participant, steps [][]mvcc.Effect) *placementpb.TxnCommit {
	msg := &placementpb.TxnCommit{Owner: owner, Frees: true}
	for i := range parts {
		p := &parts[i]
		if i > 0 && parts[i-1].Range.Span().Overlaps(rangepb.Span{Start: p.Range.Start}) {
			panic(fmt.Sprintf("router: %v does not come after %v", p.Range, parts[i-1].Range))
		}
		msg.Participants = append(msg.Participants, &placementpb.Participant{RangeId: p.Range.RangeId, Epoch: p.Range.Epoch, Term: p.Term, Session: p.Session})
	}
	own := make([][]mvcc.Effect, len(parts))
	for at, effects := range steps {
		msg.Frees = msg.Frees && mvcc.OnlyDelete(effects)
		for _, e := range effects {
			i := partOf(parts, e.Key)
			own[i] = append(own[i], e)
		}
		for i, part := range msg.Participants {
			switch {
			case len(own[i]) == 0:
				continue
			case len(steps) == 1:
				part.Effects, part.Leases = mvcc.AppendEffects(nil, own[i]), leasesOf(own[i])
			default:
				part.Steps = append(part.Steps, &placementpb.Step{Revision: int64(at + 1), Effects: mvcc.AppendEffects(nil, own[i])})
			}
			own[i] = own[i][:0]
		}
	}
	return msg
}

// leasesOf returns the leases that effects attach keys to, each once.
func leasesOf(effects []mvcc.Effect) (leases []int64) {
	seen := make(map[int64]bool)
	for i := range effects {
		if id := effects[i].Lease; id != 0 && !seen[id] {
			seen[id] = true
			leases = append(leases, id)
		}
	}
	return leases
}

// partOf returns the participant that holds key. An effect outside all of them
// means that the evaluation wrote what was not latched.
func partOf(parts []participant, key []byte) int {
	// The last that does not start after the key.
	i, found := slices.BinarySearchFunc(parts, key, func(p participant, key []byte) int { return bytes.Compare(p.Range.Start, key) })
	if !found {
		i--
	}
	if i >= 0 && parts[i].Range.Span().Contains(key) {
		return i
	}
	panic(fmt.Sprintf("router: effect on key %q outside the participants %v", key, parts))
}
