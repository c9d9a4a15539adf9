package inspect

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	maxPrefixBytes = 1024
	// maxEntries bounds the entries that are listed in key order, over all levels.
	maxEntries = 3000
	// largeChildren is how many further children of a prefix are listed for their size.
	largeChildren = 20
	// queryTimeout is how long the sequencer is waited for.
	queryTimeout = 500 * time.Millisecond
	// measureTimeout is how long a member may take over one level.
	measureTimeout = 3 * time.Second
	// usageAttempts bounds how often a request starts over after ranges have changed.
	usageAttempts = 3
)

// Usage returns the keys and bytes of a prefix and of the levels below it.
func (x *Inspector) Usage(ctx context.Context, r *adminpb.UsageRequest) (*adminpb.UsageResponse, error) {
	if err := check(
		bound{"the length of the prefix", len(r.Prefix), maxPrefixBytes},
		bound{"the depth", int(r.Depth), maxDepth}, bound{"the limit", int(r.Limit), maxEntries},
	); err != nil {
		return nil, err
	}
	asked := map[uint64]error{}
	for attempt := 1; ; attempt++ {
		directory := x.cfg.Directory()
		s := &survey{x: x, asked: asked, refused: map[replicaID]bool{}}
		if err := s.plan(ctx, r.Prefix); err != nil {
			return nil, err
		}
		resp := &adminpb.UsageResponse{Root: s.tree(ctx, r), Revision: s.revision}
		if ctx.Err() != nil {
			return nil, status.FromContextError(ctx.Err()).Err()
		}
		if len(s.missing) > 0 && attempt < usageAttempts && (directory != x.cfg.Directory() || len(s.refused) > 0) {
			continue
		}
		slices.Sort(s.missing)
		resp.MissingRanges = s.missing
		for _, m := range x.cfg.Members() {
			if err, ok := asked[m.NodeId]; ok {
				resp.Servers = append(resp.Servers, answerOf(m, err))
			}
		}
		return resp, nil
	}
}

// survey measures a prefix at one revision, reading each range on one of its voters.
type survey struct {
	x        *Inspector
	revision int64
	// pieces are in key order, without those of the missing ranges.
	pieces  []piece
	missing []uint64
	// asked has the members that were asked, with the error of those that failed.
	asked   map[uint64]error
	refused map[replicaID]bool
}

type piece struct {
	*adminpb.MeasurePiece
	desc *rangepb.RangeDescriptor
}

type replicaID struct{ rangeID, node uint64 }

// plan finds the ranges of the prefix, and what each must have resolved (R5).
func (s *survey) plan(ctx context.Context, prefix []byte) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	for {
		directory := s.x.cfg.Directory()
		if directory == nil {
			return status.Error(codes.Unavailable, "hawser: the directory of ranges is not known yet")
		}
		s.pieces = nil
		var epochs []*placementpb.RangeEpoch
		for _, p := range directory.Pieces([]mvcc.Access{{Start: prefix, End: adminpb.EntryEnd(prefix, false)}}) {
			s.pieces = append(s.pieces, piece{&adminpb.MeasurePiece{RangeId: p.RangeID, Epoch: p.Epoch, Start: p.Start, End: p.End}, directory.ByID(p.RangeID)})
			epochs = append(epochs, &placementpb.RangeEpoch{RangeId: p.RangeID, Epoch: p.Epoch})
		}
		answer, err := s.x.cfg.Query(ctx, epochs)
		if err == nil && !answer.Refused && len(answer.Marks) == len(s.pieces) {
			s.revision = answer.Revision
			for i, p := range s.pieces {
				p.Resolve = min(answer.Marks[i], answer.Revision)
			}
			return nil
		}
		select {
		case <-time.After(10 * time.Millisecond): // for a newer directory
		case <-ctx.Done():
			return nil // without a revision
		}
	}
}

// tree measures the prefix level by level. The members name the children of one level, and all of
// them measure those in the next.
func (s *survey) tree(ctx context.Context, r *adminpb.UsageRequest) *adminpb.UsageEntry {
	root := &adminpb.UsageEntry{Prefix: r.Prefix}
	level, room := []*adminpb.UsageEntry{root}, maxEntries
	for depth := r.Depth; len(level) > 0 && ctx.Err() == nil; depth-- {
		children := 0
		if depth > 0 {
			prefixes := 0
			for _, e := range level {
				if !e.IsKey {
					prefixes++
				}
			}
			children = min(int(cmp.Or(r.Limit, 100)), max(room, 0)/max(prefixes, 1))
		}
		request := make([]*adminpb.MeasureEntry, len(level))
		for i, e := range level {
			request[i] = &adminpb.MeasureEntry{Prefix: e.Prefix, IsKey: e.IsKey}
			if !e.IsKey {
				request[i].Children = uint32(children)
			}
		}
		missing := len(s.missing)
		answers := s.measure(ctx, request)
		if len(s.missing) > missing && depth < r.Depth {
			return s.tree(ctx, r) // the levels above include what is now missing
		}
		var next []*adminpb.UsageEntry
		for i, e := range level {
			var first, large []*adminpb.UsageEntry
			for _, a := range answers {
				e.Keys, e.Bytes = e.Keys+a.Entries[i].Keys, e.Bytes+a.Entries[i].Bytes
				first, large = append(first, a.Entries[i].Children...), append(large, a.Large[i].Children...)
			}
			if depth > 0 {
				e.Children = chooseChildren(first, large, children)
				next = append(next, e.Children...)
			}
		}
		level, room = next, room-len(next)
	}
	finish(root, r.Depth)
	return root
}

// chooseChildren returns the first limit children that the members listed, and the largest.
func chooseChildren(first, large []*adminpb.UsageEntry, limit int) []*adminpb.UsageEntry {
	distinct := func(entries []*adminpb.UsageEntry) []*adminpb.UsageEntry {
		slices.SortFunc(entries, func(a, b *adminpb.UsageEntry) int { return bytes.Compare(a.Prefix, b.Prefix) })
		return slices.CompactFunc(entries, func(a, b *adminpb.UsageEntry) bool { return bytes.Equal(a.Prefix, b.Prefix) })
	}
	chosen := distinct(first)
	chosen = chosen[:min(len(chosen), limit)]
	sizes := map[string]int64{}
	for _, e := range large {
		sizes[string(e.Prefix)] += e.Bytes
	}
	prefixes := slices.SortedFunc(maps.Keys(sizes), func(a, b string) int { return cmp.Or(cmp.Compare(sizes[b], sizes[a]), cmp.Compare(a, b)) })
	for _, prefix := range prefixes[:min(len(prefixes), largeChildren, limit)] {
		chosen = append(chosen, &adminpb.UsageEntry{Prefix: []byte(prefix)})
	}
	return distinct(chosen)
}

// finish drops the children that did not exist at the revision, and accounts for the unlisted.
func finish(e *adminpb.UsageEntry, depth uint32) {
	if depth == 0 || e.IsKey {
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
	}
}

// measure returns answers that cover each piece once. Pieces that no voter can read become missing.
func (s *survey) measure(ctx context.Context, entries []*adminpb.MeasureEntry) (answers []*adminpb.MeasureResponse) {
	for todo := s.pieces; len(todo) > 0 && ctx.Err() == nil; {
		shares := s.assign(todo)
		todo = nil
		var mu sync.Mutex
		var asking sync.WaitGroup
		for node, share := range shares {
			asking.Go(func() {
				resp, err := s.ask(ctx, node, share, entries)
				mu.Lock()
				defer mu.Unlock()
				if s.asked[node] = err; err == nil && len(resp.Refused) == 0 {
					answers = append(answers, resp)
					return
				}
				for _, id := range resp.GetRefused() {
					s.refused[replicaID{id, node}] = true
				}
				todo = append(todo, share...)
			})
		}
		asking.Wait()
		slices.SortFunc(todo, func(a, b piece) int { return bytes.Compare(a.Start, b.Start) })
	}
	return answers
}

// assign gives each piece to a voter: to this server if it can, else to a member that has work
// already, so that few are asked.
func (s *survey) assign(pieces []piece) map[uint64][]piece {
	shares, lost := map[uint64][]piece{}, map[uint64]bool{}
	for _, p := range pieces {
		var best uint64
		for _, r := range p.desc.Voters() {
			node := r.NodeId
			if s.asked[node] != nil || s.refused[replicaID{p.RangeId, node}] {
				continue
			}
			if best == 0 || node == s.x.cfg.ID || best != s.x.cfg.ID && len(shares[node]) > len(shares[best]) {
				best = node
			}
		}
		if best == 0 {
			lost[p.RangeId], s.missing = true, append(s.missing, p.RangeId)
			continue
		}
		shares[best] = append(shares[best], p)
	}
	if len(lost) > 0 {
		s.pieces = slices.DeleteFunc(slices.Clone(s.pieces), func(p piece) bool { return lost[p.RangeId] })
	}
	return shares
}

func (s *survey) ask(ctx context.Context, node uint64, share []piece, entries []*adminpb.MeasureEntry) (resp *adminpb.MeasureResponse, err error) {
	r := &adminpb.MeasureRequest{ClusterId: s.x.cfg.ClusterID, Revision: s.revision, Entries: entries}
	for _, p := range share {
		r.Pieces = append(r.Pieces, p.MeasurePiece)
	}
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	if node == s.x.cfg.ID {
		resp, err = s.x.measureHere(ctx, r)
	} else {
		resp = &adminpb.MeasureResponse{}
		err = s.x.cfg.Call(ctx, node, adminpb.Inspection_Measure_FullMethodName, r, resp)
	}
	switch {
	case err != nil:
		return nil, err
	case len(resp.Refused) == 0 && len(resp.Entries) == len(entries) && len(resp.Large) == len(entries):
		return resp, nil
	case len(resp.Refused) > 0 && slices.ContainsFunc(share, func(p piece) bool { return p.RangeId == resp.Refused[0] }):
		return resp, nil
	}
	return nil, fmt.Errorf("malformed answer from node %x", node)
}
