package rangepb

import "go.etcd.io/etcd/api/v3/mvccpb"

// Piece is the part of a request that lies in one range.
type Piece struct {
	// RangeID and Epoch are as the directory or the sequencer named them.
	RangeID, Epoch uint64
	// Start and End are the smallest span that covers what the request touches
	// in the range; End nil: to the end of the keyspace.
	Start, End []byte
	// Resolve is the revision that the replica must have resolved: min(r, m)
	// (R5). 0: none.
	Resolve int64
	// Floor, in a pin of versions, replaces the compacted revision if it is higher (R17).
	Floor int64
	// Heads, in a latched piece, need not be read again. It may be nil.
	Heads *Heads
}

// Heads has the newest versions of some latched keys, without their values.
type Heads struct {
	// ByKey has nil for a key that does not exist.
	ByKey map[string]*mvccpb.KeyValue
}
