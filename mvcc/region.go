package mvcc

import (
	"runtime"
	"sync/atomic"
)

// region is memory outside of Go's heap, which the garbage collector does not count: it lets
// the heap grow by as much as is live, so what lies there takes twice its size.
type region struct {
	bytes []byte
	taken atomic.Int64
}

// newRegion reserves memory that lives as long as its owner can be reached.
func newRegion[T any](owner *T, bytes int) *region {
	r := &region{}
	if bytes <= 0 {
		return r
	}
	if r.bytes = reserve(bytes); r.bytes != nil {
		runtime.AddCleanup(owner, unreserve, r.bytes)
	}
	return r
}

// take returns n bytes of the region to be appended to, or of the heap if it has no more.
func (r *region) take(n int) []byte {
	end := r.taken.Add(int64(n))
	if end > int64(len(r.bytes)) {
		return make([]byte, 0, n)
	}
	return r.bytes[end-int64(n) : end-int64(n) : end]
}

// reset takes back all that was taken, which nobody may use any more.
func (r *region) reset() {
	r.taken.Store(0)
	discard(r.bytes)
}
