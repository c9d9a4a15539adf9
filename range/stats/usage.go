package stats

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"sort"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	// edgeBudget is what one request may spend on scans of buckets that its entries cover in part.
	edgeBudget = 48 << 20
	// weighBudget is what it may spend on scans of buckets that hold several children, to find the largest.
	weighBudget = 16 << 20
	// edgeShare: edges are not scanned if they are less than one part in so many of the entry.
	edgeShare = 16
	// largeChildren is how many children are named for their size.
	largeChildren = 20
	// maxChildBytes bounds the name of a child. Longer ones are truncated, as hawser.adminpb.UsageEntry says.
	maxChildBytes = 1024
	// maxSkips bounds the deleted keys that one request steps over.
	maxSkips = 20_000
)

// Measure answers the entries of a request from the keys in spans, which ascend. view must be
// complete for them.
func (m *Monitor) Measure(ctx context.Context, view mvcc.View, spans []rangepb.Span, entries []*adminpb.MeasureEntry) (*adminpb.MeasureResponse, error) {
	u := measurement{sizes: m.sizes, budget: edgeBudget, skips: maxSkips}
	weighing := measurement{sizes: m.sizes, budget: weighBudget}
	resp := &adminpb.MeasureResponse{}
	for _, e := range entries {
		sum, large := &adminpb.UsageEntry{}, map[string]int64{}
		whole := rangepb.Span{Start: e.Prefix, End: adminpb.EntryEnd(e.Prefix, e.IsKey)}
		first := sort.Search(len(spans), func(i int) bool { return spans[i].End == nil || bytes.Compare(spans[i].End, whole.Start) > 0 })
		for _, span := range spans[first:] {
			if !span.Overlaps(whole) {
				break
			}
			span = span.Clip(whole)
			keys, err := view.Count(span.Start, span.End)
			if err = cmp.Or(err, ctx.Err()); err != nil {
				return nil, err
			}
			size, err := u.bytes(span, keys)
			if err == nil && e.Children > 0 {
				err = cmp.Or(u.listChildren(e, span, sum), weighing.weighChildren(e, span, large))
			}
			if err != nil {
				return nil, err
			}
			sum.Keys, sum.Bytes = sum.Keys+keys, sum.Bytes+size
		}
		resp.Entries, resp.Large = append(resp.Entries, sum), append(resp.Large, largest(large))
	}
	return resp, nil
}

// RangeBytes returns the size of a local range with so many live keys, as Measure gives it. Ranges end where
// buckets do, so it reads only a small range that has not been measured since its split.
func (m *Monitor) RangeBytes(span rangepb.Span, keys int64) (int64, error) {
	u := measurement{sizes: m.sizes, budget: 4 * m.sizes.target}
	return u.bytes(span, keys)
}

// measurement is what is left of the limits of one request.
type measurement struct {
	sizes  *sizes
	budget int64
	skips  int
}

// bytes estimates the size of a span with the given number of live keys.
func (u *measurement) bytes(span rangepb.Span, keys int64) (int64, error) {
	var inner, edge bucket
	var edges []rangepb.Span
	known := true
	s := u.sizes
	s.mu.Lock()
	first := find(s.mu.buckets, span.Start)
	for i, b := range overlapping(s.mu.buckets, span.Start, span.End) {
		extent, total := rangepb.Span{Start: b.start, End: s.endLocked(first + i)}, &inner
		if !span.Covers(extent) {
			edges, total = append(edges, span.Clip(extent)), &edge
		}
		total.bytes, total.versions, total.garbage = total.bytes+b.bytes, total.versions+b.versions, total.garbage+b.garbage
		known = known && b.state == measured
	}
	s.mu.Unlock()

	size, scan := inner.bytes, edge.bytes*edgeShare > inner.bytes
	if !known {
		// Nothing bounds the size of such buckets, so only a small span is read.
		disk, err := s.data.DiskBytes(span.Start, span.End)
		if size = int64(disk); err != nil || size > u.budget {
			return max(size, inner.bytes), err
		}
		edges, scan = []rangepb.Span{span}, true
	}
	if scan && u.budget > 0 {
		var scanned int64
		err := u.scan(edges, func(_ []byte, f mvcc.Footprint) { scanned += f.Bytes })
		switch {
		case err != nil:
			return 0, err
		case u.budget > 0 && known:
			return size + scanned, nil
		case u.budget > 0:
			return scanned, nil
		}
	}
	if !known {
		return max(size, inner.bytes), nil
	}
	// The edges get their share by live keys.
	share := float64(keys-(inner.versions-inner.garbage)) / float64(max(edge.versions-edge.garbage, 1))
	return size + int64(float64(edge.bytes)*min(max(share, 0), 1)), nil
}

// scan visits the keys of spans until the budget is spent.
func (u *measurement) scan(spans []rangepb.Span, visit func(key []byte, f mvcc.Footprint)) (err error) {
	for i := 0; i < len(spans) && err == nil && u.budget > 0; i++ {
		err = u.sizes.data.ScanFootprints(spans[i].Start, spans[i].End, func(key []byte, f mvcc.Footprint) bool {
			visit(key, f)
			u.budget -= f.Bytes + versionCost*f.Versions
			return u.budget > 0
		})
	}
	return err
}

// listedChild returns the child of prefix under which key is listed. Overlong names that begin alike are one child.
func listedChild(prefix, key []byte) (child []byte, isKey bool) {
	child, isKey = adminpb.Child(prefix, key)
	if len(child) > maxChildBytes {
		return child[:maxChildBytes+1], false
	}
	return child, isKey
}

// listChildren adds the first children of e in span to sum, with one seek for each. If it gives up early, it sets sum.Next.
func (u *measurement) listChildren(e *adminpb.MeasureEntry, span rangepb.Span, sum *adminpb.UsageEntry) error {
	if len(sum.Children) >= int(e.Children) || sum.Next != nil {
		return nil
	}
	return u.sizes.data.SeekKeys(span.Start, span.End, func(key []byte, deleted bool) []byte {
		child, isKey := listedChild(e.Prefix, key)
		switch n := len(sum.Children); {
		case isKey && deleted:
			if u.skips--; u.skips < 0 {
				sum.Next = bytes.Clone(child)
				return nil
			}
		case n == 0 || !bytes.Equal(sum.Children[n-1].Prefix, child): // the previous span may have had it
			sum.Children = append(sum.Children, &adminpb.UsageEntry{Prefix: bytes.Clone(child), IsKey: isKey})
			if n+1 == int(e.Children) {
				return nil
			}
		}
		return adminpb.EntryEnd(child, isKey)
	})
}

// weighChildren adds the bytes in span to the children of e. A bucket within one child counts whole. The others are
// scanned, the largest first, because only a large key makes a bucket outgrow the rest.
func (u *measurement) weighChildren(e *adminpb.MeasureEntry, span rangepb.Span, weights map[string]int64) error {
	type part struct {
		rangepb.Span
		bytes int64
	}
	var mixed []part
	s := u.sizes
	s.mu.Lock()
	buckets := overlapping(s.mu.buckets, span.Start, span.End)
	for i, b := range buckets {
		extent := rangepb.Span{Start: b.start}
		if i+1 < len(buckets) {
			extent.End = buckets[i+1].start
		}
		child, isKey := listedChild(e.Prefix, b.start)
		if isKey || !span.Covers(extent) || !bytes.HasPrefix(extent.End, child) {
			mixed = append(mixed, part{span.Clip(extent), b.bytes})
		} else {
			weights[string(child)] += b.bytes
		}
	}
	s.mu.Unlock()
	slices.SortStableFunc(mixed, func(a, b part) int { return cmp.Compare(b.bytes, a.bytes) })
	spans := make([]rangepb.Span, len(mixed))
	for i, p := range mixed {
		spans[i] = p.Span
	}
	return u.scan(spans, func(key []byte, f mvcc.Footprint) {
		if child, isKey := listedChild(e.Prefix, key); !isKey || !f.Deleted {
			weights[string(child)] += f.Bytes
		}
	})
}

func largest(weights map[string]int64) *adminpb.UsageEntry {
	var children []*adminpb.UsageEntry
	for prefix, size := range weights { // in any order: sorted below
		children = append(children, &adminpb.UsageEntry{Prefix: []byte(prefix), Bytes: size})
	}
	slices.SortFunc(children, func(a, b *adminpb.UsageEntry) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), bytes.Compare(a.Prefix, b.Prefix))
	})
	return &adminpb.UsageEntry{Children: children[:min(len(children), largeChildren)]}
}
