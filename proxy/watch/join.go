package watch

import (
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// Cut returns the first response to send for r, and the rest, which is nil if r is sent as it is. Several revisions
// are joined only below a limit, for live events or for history, which includes their previous values. The header of a
// part names its last revision, because some clients resume from there. r stays valid for the reader of previous values.
func (r *Response) Cut(liveBytes, historyBytes int, previous PreviousReader) (first, rest *Response, err error) {
	limit := historyBytes
	if r.live {
		limit = liveBytes
	}
	// The packed events are one more item.
	items := len(r.events) + min(r.packed.n, 1)
	revision := func(i int) int64 {
		if i == len(r.events) {
			return r.packed.revision
		}
		return r.events[i].revision
	}
	n := FirstJoined(items, limit, revision, func(i int) int {
		if i == len(r.events) {
			return r.packed.wireBytes()
		}
		var before *mvccpb.KeyValue
		if err == nil && r.wantsPrevious(r.events[i]) {
			before, err = r.events[i].previousKV(previous)
		}
		return JoinBytes(r.events[i].kv) + JoinBytes(before)
	})
	if err != nil || n == items {
		return r, nil, err
	}
	head, tail := *r, *r
	head.events = r.events[:n]
	head.packed = packed{}
	head.Revision = revision(n - 1)
	tail.events = r.events[n:]
	return &head, &tail, nil
}

func (p *packed) wireBytes() int {
	bytes := p.n * joinOverhead
	for _, r := range p.runs {
		bytes += len(r.bytes())
	}
	return bytes
}
