package inspect

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	// maxPrefixBytes bounds the prefix of a request. The members truncate longer children to one byte more.
	maxPrefixBytes = 1024
	// maxEntries bounds the entries that are listed in key order, over all levels.
	maxEntries = 3000
	// largeChildren is how many further children of a prefix are listed for their size.
	largeChildren = 20
	// A child is large if it has largeBytes, or one part in largeShare of its prefix.
	largeBytes, largeShare = 1 << 20, 100
	// queryTimeout is how long the sequencer is waited for.
	queryTimeout = 500 * time.Millisecond
	// measureTimeout is how long a member may take over one level.
	measureTimeout = 3 * time.Second
	// usageAttempts bounds how often a request starts over after ranges have changed.
	usageAttempts = 3
)

// Usage returns the keys and bytes of a prefix and of the levels below it.
func (x *Inspector) Usage(ctx context.Context, r *adminpb.UsageRequest) (resp *adminpb.UsageResponse, err error) {
	if err := cmp.Or(
		atMost("the length of the prefix", len(r.Prefix), maxPrefixBytes), atMost("the length of the key to start from", len(r.From), 2*maxPrefixBytes),
		atMost("the depth", r.Depth, maxDepth), atMost("the limit", r.Limit, maxEntries),
	); err != nil {
		return nil, err
	}
	if len(r.From) > 0 && !bytes.HasPrefix(r.From, r.Prefix) {
		return nil, status.Error(codes.InvalidArgument, "hawser: the key to start from must begin with the prefix")
	}
	background.Run(ctx, func(t *background.Task) { resp, err = x.usage(t, r) })
	if ctx.Err() != nil {
		return nil, status.FromContextError(ctx.Err()).Err()
	}
	return resp, err
}

// usage starts over while ranges are missing that may only have changed.
func (x *Inspector) usage(t *background.Task, r *adminpb.UsageRequest) (*adminpb.UsageResponse, error) {
	asked, span := map[uint64]error{}, rangepb.PrefixSpan(r.Prefix).Clip(rangepb.Span{Start: r.From})
	for attempt := 1; ; attempt++ {
		s := &measurement{x: x, asked: asked}
		if s.plan(t, span); len(s.parts) == 0 {
			return nil, status.Error(codes.Unavailable, "hawser: the directory of ranges is not known yet")
		}
		resp := &adminpb.UsageResponse{Root: s.tree(t, r), Revision: s.revision, From: r.From}
		if len(s.missing) > 0 && attempt < usageAttempts && (s.refused || slices.ContainsFunc(s.missing, x.cfg.Meters.Reshaped)) {
			continue
		}
		for _, p := range s.missing {
			resp.MissingRanges = append(resp.MissingRanges, p.Range.RangeId)
		}
		slices.Sort(resp.MissingRanges)
		for _, m := range x.cfg.Members() {
			if err, ok := asked[m.NodeId]; ok {
				resp.Servers = append(resp.Servers, answerOf(m, err))
			}
		}
		return resp, nil
	}
}

// measurement measures a prefix at one revision, reading each range on one of its voters.
type measurement struct {
	x        *Inspector
	revision int64
	// parts are in key order, without those of the missing ranges.
	parts, missing []*usage.Part
	// asked has the members that were asked, with the error of those that failed.
	asked map[uint64]error
	// refused says that a replica has refused its part.
	refused bool
}

// plan finds the ranges of a span, and what each must have resolved (R5). Without the sequencer, there is no revision.
func (s *measurement) plan(t *background.Task, span rangepb.Span) {
	for left := t.Countdown(queryTimeout); ; {
		parts, answer := s.x.cfg.Meters.Plan(t, left(), []rangepb.Span{span})
		s.x.cfg.Meters.Concentrate(parts)
		s.parts, s.revision = parts, answer.GetRevision()
		if answer != nil || !t.Sleep(10*time.Millisecond) || left() <= 0 { // The pause is for a newer directory.
			return
		}
	}
}

// tree measures the prefix level by level. The members name the children of one level, and all of
// them measure those in the next.
func (s *measurement) tree(t *background.Task, r *adminpb.UsageRequest) *adminpb.UsageEntry {
	root := &adminpb.UsageEntry{Prefix: r.Prefix}
	level, room := []*adminpb.UsageEntry{root}, maxEntries
	for depth := r.Depth; len(level) > 0 && !t.Stopped(); depth-- {
		children := 0
		if depth > 0 {
			prefixes := 0
			for _, e := range level {
				if hasLevels(e) {
					prefixes++
				}
			}
			children = min(int(cmp.Or(r.Limit, 100)), max(room, 0)/max(prefixes, 1))
		}
		request := make([]*adminpb.MeasureEntry, len(level))
		for i, e := range level {
			request[i] = &adminpb.MeasureEntry{Prefix: e.Prefix, IsKey: e.IsKey, LargeKeys: true}
			if hasLevels(e) && children > 0 {
				request[i].Children = uint32(children) + 1 // The last begins the next page.
			}
		}
		missing := len(s.missing)
		answers := s.measure(t, request)
		if len(s.missing) > missing && depth < r.Depth {
			return s.tree(t, r) // the levels above include what is now missing
		}
		var next []*adminpb.UsageEntry
		for i, e := range level {
			var first, large []*adminpb.UsageEntry
			for _, a := range answers {
				e.Keys, e.Bytes = e.Keys+a.Entries[i].Keys, e.Bytes+a.Entries[i].Bytes
				first, large = append(first, a.Entries[i].Children...), append(large, a.Large[i].Children...)
				if end := a.Entries[i].Next; len(end) > 0 && (e.Next == nil || bytes.Compare(end, e.Next) < 0) {
					e.Next = end
				}
			}
			if depth > 0 {
				chooseChildren(e, first, large, children)
				next = append(next, e.Children...)
			}
		}
		level, room = next, room-len(next)
	}
	finish(root, r.Depth)
	return root
}

// chooseChildren gives e the first limit children that the members listed, and the largest. It lowers e.Next, from where
// some member's list is incomplete, to the child after the first ones.
func chooseChildren(e *adminpb.UsageEntry, first, large []*adminpb.UsageEntry, limit int) {
	distinct := func(entries []*adminpb.UsageEntry) []*adminpb.UsageEntry {
		slices.SortFunc(entries, func(a, b *adminpb.UsageEntry) int { return bytes.Compare(a.Prefix, b.Prefix) })
		return slices.CompactFunc(entries, func(a, b *adminpb.UsageEntry) bool { return bytes.Equal(a.Prefix, b.Prefix) })
	}
	chosen := slices.DeleteFunc(distinct(first), func(c *adminpb.UsageEntry) bool { return e.Next != nil && bytes.Compare(c.Prefix, e.Next) >= 0 })
	if len(chosen) > limit {
		chosen, e.Next = chosen[:limit], chosen[limit].Prefix
	}
	sizes := map[string]int64{}
	for _, c := range large {
		sizes[string(c.Prefix)] += c.Bytes
	}
	maps.DeleteFunc(sizes, func(_ string, size int64) bool { return size < min(largeBytes, e.Bytes/largeShare) })
	prefixes := slices.SortedFunc(maps.Keys(sizes), func(a, b string) int { return cmp.Or(cmp.Compare(sizes[b], sizes[a]), cmp.Compare(a, b)) })
	for _, prefix := range prefixes[:min(len(prefixes), largeChildren, limit)] {
		child, isKey := adminpb.Child(e.Prefix, []byte(prefix))
		chosen = append(chosen, &adminpb.UsageEntry{Prefix: child, IsKey: isKey && len(child) <= maxPrefixBytes})
	}
	e.Children = distinct(chosen)
	for _, c := range e.Children {
		c.Truncated = len(c.Prefix) > maxPrefixBytes
	}
}

// hasLevels reports whether the children of an entry can be listed.
func hasLevels(e *adminpb.UsageEntry) bool { return !e.IsKey && !e.Truncated }

// finish drops the children that did not exist at the revision, and accounts for the unlisted.
func finish(e *adminpb.UsageEntry, depth uint32) {
	if depth == 0 || !hasLevels(e) {
		return
	}
	e.Children = slices.DeleteFunc(e.Children, func(c *adminpb.UsageEntry) bool { return c.IsKey && c.Keys == 0 })
	var keys, size int64
	for _, c := range e.Children {
		finish(c, depth-1)
		keys, size = keys+c.Keys, size+c.Bytes
	}
	e.Bytes = max(e.Bytes, size) // both are estimates
	if e.Keys > keys {
		e.OmittedKeys, e.OmittedBytes = e.Keys-keys, e.Bytes-size
	} else {
		e.Next = nil
	}
}

// measure returns answers that cover each part once. Parts that no voter can read become missing.
func (s *measurement) measure(t *background.Task, entries []*adminpb.MeasureEntry) (answers []*adminpb.MeasureResponse) {
	rounds := usage.Rounds[*adminpb.MeasureResponse]{
		Asked: s.asked,
		Ask: func(t *background.Task, node uint64, share []*usage.Part) ([]*adminpb.MeasureResponse, error) {
			resp, err := s.ask(t, node, share, entries)
			return slices.Repeat([]*adminpb.MeasureResponse{resp}, len(share)), err
		},
		// An answer is the sum over a member's parts, so it counts once, and only if it has them all.
		Take: func(resp *adminpb.MeasureResponse, p *usage.Part) usage.Verdict {
			switch {
			case slices.Contains(resp.Refused, p.Range.RangeId):
				s.refused = true
				return usage.Next // the member has waited already
			case len(resp.Refused) > 0:
				return usage.Again
			case !slices.Contains(answers, resp):
				answers = append(answers, resp)
			}
			return usage.Done
		},
	}
	unanswered, _ := rounds.Run(t, s.parts) // Usage checks whether the task has stopped.
	lost := map[*usage.Part]bool{}
	for _, p := range unanswered {
		lost[p], s.missing = true, append(s.missing, p)
	}
	s.parts = slices.DeleteFunc(s.parts, func(p *usage.Part) bool { return lost[p] })
	return answers
}

// ask has one member measure the entries in its share of the parts.
func (s *measurement) ask(t *background.Task, node uint64, share []*usage.Part, entries []*adminpb.MeasureEntry) (*adminpb.MeasureResponse, error) {
	r := &adminpb.MeasureRequest{ClusterId: s.x.cfg.Meters.ClusterID, Revision: s.revision, Entries: entries}
	for _, p := range share {
		r.Pieces = append(r.Pieces, &adminpb.MeasurePiece{RangeId: p.Range.RangeId, Epoch: p.Range.Epoch, Start: p.Span.Start, End: p.Span.End, Resolve: p.Resolve})
	}
	resp, err := usage.Ask(t, &s.x.cfg.Meters.Survey, node, adminpb.Inspection_Measure_FullMethodName, s.x.measureHere, r, &adminpb.MeasureResponse{}, measureTimeout)
	switch {
	case err != nil:
		return nil, err
	case len(resp.Refused) == 0 && len(resp.Entries) == len(entries) && len(resp.Large) == len(entries):
		return resp, nil
	case len(resp.Refused) > 0 && slices.ContainsFunc(share, func(p *usage.Part) bool { return p.Range.RangeId == resp.Refused[0] }):
		return resp, nil
	}
	return nil, fmt.Errorf("malformed answer from node %x", node)
}
