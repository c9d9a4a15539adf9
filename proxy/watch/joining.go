package watch

import "go.etcd.io/etcd/api/v3/mvccpb"

// This file decides how many revisions one watch response may join.

// joinOverhead is the most that a version adds to a response beside its key and value, as protobuf
// and, after the third that base64 adds to everything, as JSON.
const joinOverhead = 128

// JoinBytes returns what a version, which may be nil, counts for.
func JoinBytes(kv *mvccpb.KeyValue) int {
	if kv == nil {
		return 0
	}
	return len(kv.Key) + len(kv.Value) + joinOverhead
}

// FirstJoined returns how many of n events make the first response: whole revisions below limit bytes, and at least one.
// It asks for no size that it does not need, because a size may take a read.
func FirstJoined(n, limit int, revision func(i int) int64, size func(i int) int) int {
	if n == 0 || revision(0) == revision(n-1) {
		return n
	}
	// fits ends the revisions before that of event i.
	fits, bytes := 0, 0
	for i := range n {
		if i > 0 && revision(i) != revision(i-1) {
			fits = i
		}
		if bytes < limit {
			bytes += size(i)
		}
		if bytes >= limit && fits > 0 {
			return fits
		}
	}
	return n
}
