package stats

import (
	"bytes"
	"sort"
	"time"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file estimates the writes of a span that is younger than a tick. The planner thus learns at once which half
// of a split is being written.

// sampledKeys is how many of a range's written keys are kept in each tick.
const sampledKeys = 8

// writtenKey stands for a part of a range's writes in the last tick.
type writtenKey struct {
	key                             []byte
	writesPerSecond, bytesPerSecond float32
}

type recentWrites []writtenKey

// sample keeps a key, as far as a boundary can tell it from others.
func (w *writes) sample(key []byte) {
	if len(w.keys) < sampledKeys {
		w.keys = append(w.keys, bytes.Clone(key[:min(len(key), maxBoundaryBytes)]))
	}
}

// recent shares the writes of a tick among its keys.
func (w *writes) recent(tick time.Duration) (recent recentWrites) {
	share := 1 / (float32(len(w.keys)) * float32(tick.Seconds()))
	for _, key := range w.keys {
		recent = append(recent, writtenKey{key, share * float32(w.revisions), share * float32(w.bytes)})
	}
	return recent
}

func (recent recentWrites) rates() (writesPerSecond, bytesPerSecond float32) {
	for _, k := range recent {
		writesPerSecond += k.writesPerSecond
		bytesPerSecond += k.bytesPerSecond
	}
	return writesPerSecond, bytesPerSecond
}

// inheritWrites gives the recent writes of some replicas to the ranges that now have their keys. The ranges are in key order.
func inheritWrites(replicas []*replica, ranges []*rangepb.RangeDescriptor) []recentWrites {
	inherited := make([]recentWrites, len(ranges))
	for _, r := range replicas {
		for _, k := range r.recent {
			i := sort.Search(len(ranges), func(i int) bool { return bytes.Compare(ranges[i].Start, k.key) > 0 }) - 1
			if i >= 0 && ranges[i].Span().Contains(k.key) {
				inherited[i] = append(inherited[i], k)
			}
		}
	}
	return inherited
}
