package replica

import (
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// outcome says what a run of entries did to a range, to be told once the batch
// into which they were applied is visible. It is the only word of the applier to
// the leader, and the same on every replica that applies the same entries to the
// same state.
type outcome struct {
	// state is that after the last entry.
	state appliedState
	// entries are those that were not without effect (R0), in the order of the log.
	entries []appliedEntry
	// events are in the order of revisions.
	events []mvcc.Event
	// began are the replicas that splits have begun here.
	began []Saved
	// splits are the splits and merges that were applied, in the order of the log.
	splits []appliedSplit
	// needSync: the batch must be synced.
	needSync bool
}

// appliedState is what the entries up to an index of the log made of the range.
type appliedState struct {
	desc     *rangepb.RangeDescriptor
	resolved int64
	// clipped is that of Saved.
	clipped bool
	// term of the last entry.
	term uint64
}

// appliedSplit is a split or a merge: up to the revision the range had the span before it.
type appliedSplit struct {
	before   rangepb.Span
	revision int64
	merge    *placementpb.Merge // nil for a split; its Right has only the keys that the replica gained
}

// tell gives the sink the events of the outcome, as chunks of which each names the span
// that the range had. before is the state before the first entry.
func (o *outcome) tell(sink EventSink, before appliedState) {
	c := rangepb.FeedChunk{RangeID: o.state.desc.RangeId, After: before.resolved}
	events := o.events
	for _, s := range o.splits {
		n := 0
		for n < len(events) && events[n].Revision <= s.revision {
			n++
		}
		c.Span, c.UpTo = s.before, s.revision
		sink.Applied(c, events[:n:n])
		if m := s.merge; m != nil && !m.Right.Span().IsEmpty() {
			// The right range's feed ended at its mark, and its keys had no event since.
			sink.Applied(rangepb.FeedChunk{RangeID: c.RangeID, Span: m.Right.Span(), After: m.RightMark, UpTo: s.revision, Merged: true}, nil)
		}
		c.After, events = s.revision, events[n:]
	}
	if c.UpTo == o.state.resolved && len(o.splits) > 0 {
		return
	}
	c.Span, c.UpTo = o.state.desc.Span(), o.state.resolved
	sink.Applied(c, events)
}

// appliedEntry says what became of the commands of one entry: they were applied,
// but for those that were refused.
type appliedEntry struct {
	// term and seq say which proposal the entry is.
	term, seq uint64
	commands  int
	refused   []refusal
	// refusedWhole, if not empty, says why none of the commands was looked at;
	// commands is 0 then.
	refusedWhole string
}

// refusal is one command that was refused, on every replica alike: it was
// definitely not applied.
type refusal struct {
	command int // of the entry, from 0
	why     string
}
