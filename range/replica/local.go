package replica

import "github.com/hawser-kv/hawser/proto/rangepb"

// AppendServed appends the descriptors of the local replicas that can be read, in any order.
func (r *Readers) AppendServed(dst []*rangepb.RangeDescriptor) []*rangepb.RangeDescriptor {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for _, s := range r.mu.ranges { // in any order
		if d := s.desc.Load(); d != nil && !s.replacing.Load() && !s.failed.Load() && !s.retired.Load() {
			dst = append(dst, d)
		}
	}
	return dst
}
