package engine

import "sync"

const (
	// A read continues a scan if it skips at most readaheadGap bytes, as for deleted or cached values.
	readaheadGap = 32 << 10
	// readaheadAfter is the number of such reads that start the readahead.
	readaheadAfter = 4
	readaheadBytes = 128 << 10
)

// readahead detects a scan of a blob file. Pebble does that per iterator, but an iterator remembers
// only five blob files, and values in key order alternate between many more.
type readahead struct {
	mu sync.Mutex
	// next is the end of the last read, and requested that of the last readahead.
	next, requested int64
	streak          int
}

// read notes a read, and returns the bytes to prefetch. Most often their length is 0.
func (r *readahead) read(offset, length int64) (prefetchAt, prefetchBytes int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if offset < r.next || offset > r.next+readaheadGap {
		r.streak, r.requested = 0, 0
	}
	r.next, r.streak = offset+length, min(r.streak+1, readaheadAfter)
	if r.streak < readaheadAfter || r.requested-r.next >= readaheadBytes/2 {
		return 0, 0
	}
	prefetchAt = max(r.requested, r.next)
	r.requested = prefetchAt + readaheadBytes
	return prefetchAt, readaheadBytes
}
