package watch

import (
	"bytes"
	"cmp"
	"iter"
	"maps"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// KeyAt names the version that a key has at a revision.
type KeyAt struct {
	Key      string
	Revision int64
}

// VersionsReader reads the first of some versions at once, where that is cheaper than one by one.
// It chooses how many, and may read none. A key that has no version at its revision is in the map
// with nil. One whose revision is compacted is left out.
type VersionsReader func(wanted iter.Seq2[[]byte, int64]) map[KeyAt]*mvccpb.KeyValue

// A window of previous versions aims at windowBytes. Their sizes are not known beforehand, so each
// window is sized by the one before it.
const (
	windowBytes = 4 << 20
	firstWindow = 256
	// versionOverhead is the memory of a version in a window beside its key and value.
	versionOverhead = 128
)

// ReadAhead reads the previous versions that did not come with their events, for the responses of
// one stream. It reads a window of them at a time, across revisions and responses, and holds about
// two such windows at most. It is for one goroutine.
type ReadAhead struct {
	// One reads a single version, and Many a window.
	One  PreviousReader
	Many VersionsReader

	window map[KeyAt]*mvccpb.KeyValue
	// bytes is the memory of window.
	bytes int
	// size is the number of versions in the next window, or 0 for firstWindow.
	size int
}

// For returns the reader for the events of a response. later are the responses that will be sent
// after it.
func (a *ReadAhead) For(r *Response, later []*Response) PreviousReader {
	if !r.prevKV {
		return a.One
	}
	rest := r.events
	return func(key []byte, revision int64) (*mvccpb.KeyValue, error) {
		if kv, ok := a.window[KeyAt{string(key), revision}]; ok {
			return kv, nil
		}
		asked := func(e *event) bool { return e.revision == revision+1 && bytes.Equal(e.kv.Key, key) }
		i := slices.IndexFunc(rest, asked)
		if i < 0 { // the response is being encoded again
			rest, i = r.events, max(slices.IndexFunc(r.events, asked), 0)
		}
		rest = rest[i:]
		a.fill(r, rest, later)
		if kv, ok := a.window[KeyAt{string(key), revision}]; ok {
			return kv, nil
		}
		return a.One(key, revision)
	}
}

// Release drops the window.
func (a *ReadAhead) Release() { a.window = nil }

// fill reads the window that begins at rest, which are events of r. A small one is added to the
// last, whose later versions may have taken a round trip.
func (a *ReadAhead) fill(r *Response, rest []*event, later []*Response) {
	window := a.Many(func(yield func([]byte, int64) bool) {
		left := cmp.Or(a.size, firstWindow)
		offer := func(r *Response, events []*event) bool {
			for _, e := range events {
				if !r.wantsPrevious(e) || e.carried != nil {
					continue
				}
				if left--; left < 0 || !yield(e.kv.Key, e.revision-1) {
					return false
				}
			}
			return true
		}
		more := offer(r, rest)
		for i := 0; more && i < len(later); i++ {
			more = !later[i].prevKV || offer(later[i], later[i].events)
		}
	})
	if len(window) == 0 {
		a.size = 0 // It may have become too small to be worth a window.
		return     // The old window may still serve later events.
	}
	total := 0
	for at, kv := range window { // in any order: summed
		total += len(at.Key) + len(kv.GetValue()) + versionOverhead
	}
	a.size = max(windowBytes/(total/len(window)), 1)
	if a.window != nil && total < windowBytes/4 && a.bytes < 2*windowBytes {
		maps.Copy(a.window, window)
		a.bytes += total
		return
	}
	a.window = window
	a.bytes = total
}
