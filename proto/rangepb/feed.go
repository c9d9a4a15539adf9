package rangepb

// FeedRequest asks a replica of a range for the events of the range (R6): "events of a
// span with a < revision <= b, b what the replica has resolved". Every replica answers
// with the same events, so who reads may go to another one at any b.
type FeedRequest struct {
	// RangeID and Epoch are as the directory names them; Span is the range's.
	RangeID, Epoch uint64
	Span           Span
	// After is a: what lies at or below it is not wanted.
	After int64
	// MaxBytes bounds the keys and values of a chunk, except that one revision is never
	// cut. 0: the replica's own bound.
	MaxBytes int
	// Source chooses among the replicas of the range: another number, another replica,
	// if there is one.
	Source uint64
}

// FeedChunk is what a replica says of a part of a range's events, which travel beside it:
// they are all events of Span with After < revision <= UpTo, in the order of (revision,
// sub), and no others. This stays true whatever becomes of the range, for it is a
// statement of keys: nothing at or below UpTo is still to come there.
type FeedChunk struct {
	RangeID uint64
	// Span is that of the replica when it had resolved UpTo.
	Span Span
	// After and UpTo are a and b. UpTo is what the replica has resolved, or less if the
	// chunk is full.
	After, UpTo int64
	// Merged marks the chunk with which a range takes over Span from its right neighbour at
	// UpTo. It does not continue the chunk before it, and never leaves the node.
	Merged bool
}
