package engine

import "sync"

const (
	// A read continues a scan if it skips at most readaheadGap bytes, as for deleted or cached values.
	readaheadGap = 32 << 10
	// readaheadAfter is the number of such reads that start the readahead.
	readaheadAfter = 4
	// The readahead is half of what the scan has passed, within these bounds.
	readaheadBytes    = 128 << 10
	maxReadaheadBytes = 1 << 20
)

// readahead detects a scan of a blob file. Pebble does that per iterator, but an iterator remembers
// only five blob files, and values in key order alternate between many more.
type readahead struct {
	mu sync.Mutex
	// next is the end of the last read, and requested that of the last readahead.
	next, requested int64
	// began is the offset of the first read of the streak.
	began  int64
	streak int
}

// read notes a read, and returns the bytes to prefetch. Most often their length is 0.
func (r *readahead) read(offset, length int64) (prefetchAt, prefetchBytes int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if offset < r.next || offset > r.next+readaheadGap {
		r.streak, r.requested, r.began = 0, 0, offset
	}
	r.next, r.streak = offset+length, min(r.streak+1, readaheadAfter)
	window := min(max((r.next-r.began)/2, readaheadBytes), maxReadaheadBytes)
	if r.streak < readaheadAfter || r.requested-r.next >= window/2 {
		return 0, 0
	}
	prefetchAt = max(r.requested, r.next)
	r.requested = prefetchAt + window
	return prefetchAt, window
}
