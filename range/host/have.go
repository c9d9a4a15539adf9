package host

import "github.com/hawser-kv/hawser/proto/rangepb"

// Have reports whether the installed replicas hold all keys of a span. It does no I/O.
func (h *Host) Have(span rangepb.Span) bool { return h.Readers.Have([]rangepb.Span{span}) }
