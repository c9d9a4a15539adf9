package node

import (
	"errors"
	"fmt"
	"runtime"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/capacity/shortage"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/remote"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/watch"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/integrity"
	"github.com/hawser-kv/hawser/range/replica"
)

// rowsWithoutYield take a walk of the revision index some tens of microseconds,
// or some hundreds if all their events are wanted; more with many watchers of
// spans that are neither a key nor a prefix.
const rowsWithoutYield = 64

// history is what watchers read of this node's ranges.
type history struct {
	core *Core
	// all is the history of all nodes, which asks this one for the local part.
	all remote.History
	// woke: missed has woken ranges since the last tick.
	woke atomic.Bool
}

func newHistory(c *Core) *history {
	h := &history{core: c}
	h.all.Here = h
	return h
}

// Scan implements remote.LocalHistory.
func (h *history) Scan(scan *watch.Scan) error {
	// A walk is long and never waits: on a machine with few cores all requests
	// would queue behind it.
	rows := 0
	err := h.core.Ranges.PickEvents(scan.Spans, scan.After, scan.UpTo, scan.Previous, func(row mvcc.EventRow) (want, more bool) {
		if rows++; rows%rowsWithoutYield == 0 {
			runtime.Gosched()
		}
		return scan.Walk(row)
	}, scan.Take)
	if re := new(rangepb.Error); errors.As(err, &re) && re.Kind == rangepb.Unresolved {
		h.missed(scan.Spans)
	}
	return ofHistory(h.elsewhere(err))
}

// Events reads a part of the history of some ranges.
func (h *history) Events(pieces []rangepb.Piece, from mvcc.Place, upTo int64, limit mvcc.EventsLimit, pause func() error) (mvcc.EventsPart, error) {
	part, err := h.core.Ranges.Events(pieces, from, upTo, limit, pause)
	return part, h.elsewhere(err)
}

// elsewhere turns damage of the revision index into an error that has other nodes asked, if
// there are any.
func (h *history) elsewhere(err error) error {
	if !isOfIndex(err) || !h.lose(err) {
		return err
	}
	return &rangepb.Error{Kind: rangepb.Damaged, Err: err}
}

// lose has watchers that are behind served by other nodes, and reports whether there are any. err is the
// damage of this node's revision index.
func (h *history) lose(err error) bool {
	if !h.core.Keyspace.Ranges.Replicated() {
		h.core.Integrity.Index.Suspect()
		return false
	}
	if h.all.Lose() {
		h.core.Integrity.IndexLost(err)
	}
	return true
}

// useIndex is integrity.Config.UseIndex.
func (h *history) useIndex(usable bool) {
	if !usable {
		h.all.Lose()
		return
	}
	h.all.Regain()
	h.core.Compactor.Kick() // the new index has rows below the GC threshold
}

// missed has the ranges of spans look after themselves whose replica here lacks keys, or has
// not begun: while all others sleep nobody sends this node what it missed when it was down.
func (h *history) missed(spans []rangepb.Span) {
	c := h.core
	dir := c.Router.Directory()
	if dir == nil || h.woke.Swap(true) {
		return
	}
	have := func(s rangepb.Span) bool { return c.Ranges.Readers.Have([]rangepb.Span{s}) }
	for _, id := range lacking(dir, spans, have, c.Ranges.Damaged.Has) {
		c.Keyspace.Nudge(id)
	}
}

// missedAtOnce bounds the ranges that missed wakes in a tick: the others follow when these
// are here.
const missedAtOnce = 16

// lacking returns the first ranges of spans that this node does not have, but for those
// whose replica is damaged: it stays so.
func lacking(dir *router.Directory, spans []rangepb.Span, have func(rangepb.Span) bool, damaged func(id uint64) bool) (ids []uint64) {
	touched := make([]mvcc.Access, len(spans))
	for i, s := range spans {
		touched[i] = mvcc.Access{Start: s.Start, End: s.End}
	}
	for _, p := range dir.Pieces(touched) {
		if len(ids) < missedAtOnce && !have(p.Span()) && !damaged(p.RangeID) {
			ids = append(ids, p.RangeID)
		}
	}
	return ids
}

// isOfIndex reports whether err is damage of the revision index, and not of a key's data, nor
// the answer of a replica that has stopped for damage.
func isOfIndex(err error) bool {
	var ofKey *mvcc.KeyError
	return engine.IsDamage(err) && !errors.As(err, &ofKey) && !errors.Is(err, replica.ErrFailed)
}

// Previous reads the version of a key at a revision.
func (h *history) Previous(key []byte, rev int64) (*mvccpb.KeyValue, error) {
	kv, err := h.core.Ranges.Previous(key, rev)
	return kv, integrity.ClientError(err)
}

// ofHistory makes damage of the history, or a shortage, what ends the watchers that
// it concerns.
func ofHistory(err error) error {
	if shortage.Is(err) {
		return fmt.Errorf("%w: %w", watch.ErrShortage, err)
	}
	if err == nil || !engine.IsDamage(err) || integrity.IsElsewhere(err) {
		return err
	}
	return fmt.Errorf("%w: %w", watch.ErrDamaged, err)
}
