package rangepb

// FeedChunk is what any replica says of a part of a range's events (R6), which travel beside it:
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
	// Filter is 0 unless the chunk comes from another node and lacks the events of keys that nobody watched. It is then
	// the version of the FeedFilter that has left them out.
	Filter uint64
	// Merged marks the chunk with which a range takes over Span from its right neighbour at
	// UpTo. It does not continue the chunk before it, and never leaves the node.
	Merged bool
}
