package remote

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
	"github.com/hawser-kv/hawser/proxy/watch"
)

// LocalHistory is the history of the ranges that have a replica on this node. An error of kind
// Unresolved says that some replica is not here for now.
type LocalHistory interface {
	watch.History
	// Events reads a part of the events of pieces, for spans of which others are elsewhere.
	Events(pieces []rangepb.Piece, from mvcc.Place, upTo int64, limit mvcc.EventsLimit, pause func() error) (mvcc.EventsPart, error)
	// Previous reads the version of a key at a revision.
	Previous(key []byte, rev int64) (*mvccpb.KeyValue, error)
}

// History is the history that watchers read when ranges are elsewhere: the events of the
// nodes that have them, in the order of revisions. It fetches them in pages of a megabyte.
type History struct {
	Feeds *Feeds
	// Here is read only with Config.Local.
	Here LocalHistory
	// LaterPause is how long who cannot read now waits before it says so, except for Scan, whose
	// caller serves other watchers meanwhile. 0: 50 ms; negative: not at all.
	LaterPause time.Duration

	// lost: the history of this node is damaged.
	lost atomic.Bool
}

// Lose says that the history of this node is damaged: that of others is read from now on,
// where they have any. It reports whether that is news.
func (h *History) Lose() (first bool) { return !h.lost.Swap(true) }

// Regain undoes Lose.
func (h *History) Regain() { h.lost.Store(false) }

const (
	// maxHistoryPieces in one request: with more, a range is one piece from the first key
	// that is wanted to the last.
	maxHistoryPieces  = 4096
	defaultLaterPause = 50 * time.Millisecond
	// A window of revisions aims at less than a page, so that it seldom needs a second one. A scan has at most
	// maxPagesInFlight, or one for each source.
	windowBytes, maxPagesInFlight = 768 << 10, 48
)

// Scan implements watch.History.
func (h *History) Scan(scan *watch.Scan) error {
	if h.Feeds.r.elsewhere.Load() == 0 && !h.lost.Load() {
		return h.here(scan)
	}
	pieces, err := h.pieces(scan.Spans, scan.UpTo, func(start, end []byte) bool { return scan.Floors.Hides(scan.After+1, start, end) })
	if err != nil {
		return later(err)
	}
	sources, err := h.sourcesOf(pieces, mvcc.Place{Revision: scan.After + 1}, scan.UpTo)
	if err != nil {
		return later(err)
	}
	if invariants.Enabled {
		verifySources(sources, scan)
	}
	if len(sources) == 0 {
		return nil
	}
	if len(sources) == 1 && sources[0].node == h.Feeds.r.cfg.NodeID {
		return h.here(scan)
	}
	return h.merge(windowsOf(sources, scan), scan)
}

// windowsOf divides a scan into windows of revisions, each of which is asked of all sources. It lowers the scan's end to
// where it is expected to have enough, so that nothing is fetched in vain.
func windowsOf(sources []*source, scan *watch.Scan) (windows [][]*source) {
	revisions, n := scan.UpTo-scan.After, int64(1)
	if scan.Density > 0 {
		revisions = max(int64(min(float64(revisions), float64(scan.Bytes)/scan.Density)), 1)
		n = max(min(int64(float64(revisions)*scan.Density/windowBytes)+1, int64(maxPagesInFlight/len(sources)), revisions), 1)
	}
	scan.UpTo = scan.After + revisions
	for after := scan.After; n > 0; n-- {
		upTo := after + (scan.UpTo-after)/n
		var window []*source
		for _, s := range sources {
			window = append(window, &source{node: s.node, pieces: s.pieces, refs: s.refs, next: mvcc.Place{Revision: after + 1}, upTo: upTo})
		}
		windows, after = append(windows, window), upTo
	}
	return windows
}

// merge gives a scan the events of the sources, in order, one window after the other. It reads the first pages of all
// at once. A source is read again when it has no event left and its position is the lowest. A failed read ends
// the scan only there, so what came before it is not lost.
func (h *History) merge(windows [][]*source, scan *watch.Scan) error {
	var last mvcc.Place
	for len(windows) > 0 {
		sources := windows[0]
		first := slices.MinFunc(sources, func(a, b *source) int { return comparePlaces(a.head(), b.head()) })
		if len(first.events) == 0 {
			switch {
			case first.next.Revision > first.upTo:
				windows = windows[1:]
			case scan.Stop(first.next.Revision):
				return nil
			case first.err != nil:
				return first.err
			default:
				h.refill(windows, first.next.Revision, scan)
			}
			continue
		}
		if invariants.Enabled {
			last = verifyNext(first.head(), last, sources, scan)
		}
		e := first.events[0]
		first.events = first.events[1:]
		if scan.Pick(mvcc.EventRow{Key: e.Kv.Key, Revision: e.Revision, Sub: e.Sub, Delete: e.Delete}) {
			if err := scan.Take(e); err != nil {
				return err
			}
		}
	}
	return nil
}

// page says what is asked of a source.
type page struct {
	upTo     int64
	needs    func(mvcc.PendingSpan) bool
	previous bool
	timeout  time.Duration
}

// refill reads all sources that have no event left, at the same time. The scan has come to a revision.
func (h *History) refill(windows [][]*source, revision int64, scan *watch.Scan) {
	// A node that is short of CPU answers the pages of all windows at about the same time.
	p := page{upTo: scan.UpTo, needs: scan.Needs, previous: scan.Previous(revision), timeout: h.Feeds.r.cfg.ReadTimeout * time.Duration(len(windows))}
	if !p.previous && scan.Previous(revision+1) {
		p.upTo = revision
	}
	empty := slices.DeleteFunc(slices.Concat(windows...), func(s *source) bool {
		return len(s.events) > 0 || s.err != nil || s.next.Revision > min(s.upTo, p.upTo)
	})
	_ = h.Feeds.r.parallel(len(empty), len(empty), func(i int) error { // merge finds the errors
		empty[i].err = h.read(empty[i], p)
		return nil
	})
}

// sourcesOf shares pieces out among the nodes that are asked for their events from a place up to a revision.
func (h *History) sourcesOf(pieces []rangepb.Piece, from mvcc.Place, upTo int64) (sources []*source, err error) {
	r := h.Feeds.r
	byNode := make(map[uint64]*source)
	for _, p := range pieces {
		nodes := r.nodes(p.RangeID, false)
		if len(nodes) == 0 {
			return nil, gone(p.RangeID)
		}
		node := nodes[0]
		if r.IsHere(p.RangeID) {
			node = r.cfg.NodeID
			if i := slices.IndexFunc(nodes, func(id uint64) bool { return id != node }); i >= 0 && h.lost.Load() {
				node = nodes[i]
			}
		}
		s := byNode[node]
		if s == nil {
			s = &source{node: node, next: from, upTo: upTo}
			byNode[node], sources = s, append(sources, s)
		}
		s.pieces, s.refs = append(s.pieces, p), append(s.refs, rangewire.PieceRefOf(&p))
	}
	return sources, nil
}

// here reads the history of this node alone.
func (h *History) here(scan *watch.Scan) error {
	err := h.Here.Scan(scan)
	if isUnresolved(err) {
		pieces, _ := h.pieces(scan.Spans, scan.UpTo, func(_, _ []byte) bool { return false }) // none before the first cut
		for _, p := range pieces {
			h.Feeds.r.suspect(p.RangeID)
		}
		return later(err)
	}
	return err
}

// isUnresolved reports whether this node does not have the history now, or not any more.
func isUnresolved(err error) bool {
	return isKind(err, rangepb.Unresolved) || isKind(err, rangepb.Damaged)
}

// source is the events of the pieces that one node is asked for, from next up to the revision upTo.
type source struct {
	node   uint64
	pieces []rangepb.Piece
	refs   []*rangepb.PieceRef
	events []mvcc.Event
	next   mvcc.Place
	upTo   int64
	// err is why its last read has failed.
	err error
}

// head returns the lowest place that the source's next event can have.
func (s *source) head() mvcc.Place {
	if len(s.events) == 0 {
		return s.next
	}
	return mvcc.Place{Revision: s.events[0].Revision, Sub: s.events[0].Sub}
}

// read reads the next part of a source. If that has not written out a deletion that is needed,
// the watchers wait.
func (h *History) read(s *source, p page) error {
	r := h.Feeds.r
	p.upTo = min(p.upTo, s.upTo)
	var part mvcc.EventsPart
	var err error
	if s.node == r.cfg.NodeID {
		part, err = h.Here.Events(s.pieces, s.next, p.upTo, mvcc.EventsLimit{Bytes: 1 << 20, Rows: 64 << 10, Previous: p.previous}, r.ctx.Err)
	} else {
		part, err = h.readAt(s, p)
	}
	switch re, _ := errors.AsType[*rangepb.Error](err); {
	case errors.Is(err, mvcc.ErrCompacted):
		return err
	case isKind(err, rangepb.Shortage):
		return fmt.Errorf("%w: %w", watch.ErrShortage, err)
	case isDamaged(err) && len(r.nodes(re.RangeID, false)) == 1:
		return fmt.Errorf("%w: %w", watch.ErrDamaged, err) // nobody else can be asked
	case err != nil:
		for _, p := range s.pieces { // the next replica is asked
			r.passOver(p.RangeID, s.node)
			r.suspect(p.RangeID)
		}
		return later(err)
	case slices.ContainsFunc(part.Pending, p.needs):
		return later(mvcc.ErrPending)
	}
	if invariants.Enabled {
		verifyPage(part, s.next)
	}
	s.events, s.next = part.Events, part.Next
	return nil
}

func (h *History) readAt(s *source, p page) (part mvcc.EventsPart, err error) {
	r, upTo := h.Feeds.r, p.upTo
	m := &rangepb.EventsRequest{ClusterId: r.cfg.ClusterID, FromRevision: s.next.Revision, FromSub: s.next.Sub, UpTo: upTo, MaxBytes: r.cfg.ChunkBytes, Previous: p.previous}
	m.Pieces = s.refs
	out := &rangepb.EventsResponse{}
	if err := r.invoke(r.ctx, s.node, s.pieces[0].RangeID, p.timeout, rangepb.Ranges_Events_FullMethodName, m, out); err != nil {
		return part, err
	}
	if part.Events, err = rangewire.DecodeEvents(out.GetEvents()); err != nil {
		return part, err
	}
	part.Next = mvcc.Place{Revision: out.GetNextRevision(), Sub: out.GetNextSub()}
	if part.Pending, err = rangewire.PendingSpansOf(out.GetPending()); err != nil {
		return part, err
	}
	if comparePlaces(part.Next, s.next) <= 0 {
		return part, fmt.Errorf("%w: events from %v go on at %v", rangewire.ErrMalformed, s.next, part.Next)
	}
	for i := range part.Events {
		e := &part.Events[i]
		at := mvcc.Place{Revision: e.Revision, Sub: e.Sub}
		if e.Span || comparePlaces(at, s.next) < 0 || comparePlaces(at, part.Next) >= 0 || e.Revision > upTo {
			return part, fmt.Errorf("%w: event at %v of those from %v to %v", rangewire.ErrMalformed, at, s.next, part.Next)
		}
	}
	return part, nil
}

// pieces divides spans over the ranges, in key order. They are complete up to upTo by what
// was taken of them, and so is every replica that has resolved that: less than upTo in a
// range that is idle. Many pieces are joined, except across keys that are compacted.
func (h *History) pieces(spans []rangepb.Span, upTo int64, compacted func(start, end []byte) bool) (out []rangepb.Piece, err error) {
	spans = union(spans)
	for _, s := range spans {
		for {
			d := h.Feeds.r.cfg.Lookup(s.Start)
			if d == nil {
				return nil, &rangepb.Error{Kind: rangepb.Stale}
			}
			clip := d.Span().Clip(s)
			p := rangepb.Piece{RangeID: d.RangeId, Epoch: d.Epoch, Start: clip.Start, End: clip.End}
			p.Resolve = min(upTo, h.Feeds.watch.Taken(p.Span()))
			if n := len(out); n > 0 && out[n-1].RangeID == d.RangeId && len(out) >= maxHistoryPieces && !compacted(out[n-1].End, p.Start) {
				last := &out[n-1]
				last.End, last.Resolve = p.End, max(last.Resolve, p.Resolve)
			} else {
				out = append(out, p)
			}
			if len(d.End) == 0 || len(s.End) > 0 && string(s.End) <= string(d.End) {
				break
			}
			s.Start = d.End
		}
	}
	return out, nil
}

// union returns spans with the same keys that are in key order and apart.
func union(spans []rangepb.Span) []rangepb.Span {
	spans = slices.DeleteFunc(slices.Clone(spans), rangepb.Span.IsEmpty)
	for i := range spans {
		if spans[i].Start == nil {
			spans[i].Start = []byte{}
		}
		if len(spans[i].End) == 0 {
			spans[i].End = nil
		}
	}
	return rangepb.Union(spans)
}

// later says that the history cannot be read now.
func later(err error) error { return fmt.Errorf("%w: %w", watch.ErrLater, err) }

// pauseIfLater returns an error, after a short wait if it is one of later.
func (h *History) pauseIfLater(err error) error {
	if pause := cmp.Or(h.LaterPause, defaultLaterPause); pause > 0 && errors.Is(err, watch.ErrLater) {
		background.Sleep(h.Feeds.r.ctx, pause)
	}
	return err
}
