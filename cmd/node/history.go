package node

import (
	"errors"
	"fmt"
	"runtime"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/watch"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/host"
	"github.com/hawser-kv/hawser/range/integrity"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/range/shortage"
)

// rowsWithoutYield take a walk of the revision index some tens of microseconds,
// or some hundreds if all their events are wanted; more with many watchers of
// spans that are neither a key nor a prefix.
const rowsWithoutYield = 64

// history is what watchers read of this node's ranges.
type history struct {
	host   *host.Host
	ranges host.History
	// missed is told the spans of which something is not here.
	missed func(spans []rangepb.Span)
	// lost is told that the revision index is damaged, and reports whether other nodes are
	// asked from now on.
	lost func(error) bool
}

// PickEventsOf implements remote.LocalHistory.
func (h history) PickEventsOf(spans []rangepb.Span, after, upTo int64, pick func(mvcc.EventRow) (want, more bool), fn func(mvcc.Event) error) error {
	// A walk is long and never waits: on a machine with few cores all requests
	// would queue behind it.
	rows := 0
	err := h.ranges.PickEvents(spans, after, upTo, func(row mvcc.EventRow) (want, more bool) {
		if rows++; rows%rowsWithoutYield == 0 {
			runtime.Gosched()
		}
		return pick(row)
	}, fn)
	if re := new(rangepb.Error); errors.As(err, &re) && re.Kind == rangepb.Unresolved {
		h.missed(spans)
	}
	return ofHistory(h.elsewhere(err))
}

// events reads a part of the history of some ranges.
func (h history) events(pieces []rangepb.Piece, from mvcc.Place, upTo int64, limit mvcc.EventsLimit, pause func() error) (mvcc.EventsPart, error) {
	part, err := h.host.Events(pieces, from, upTo, limit, pause)
	return part, h.elsewhere(err)
}

// elsewhere turns damage of the revision index into an error that has other nodes asked, if
// there are any.
func (h history) elsewhere(err error) error {
	if !isOfIndex(err) || !h.lost(err) {
		return err
	}
	return &rangepb.Error{Kind: rangepb.Damaged, Err: err}
}

// isOfIndex reports whether err is damage of the revision index, and not of a key's data, nor
// the answer of a replica that has stopped for damage.
func isOfIndex(err error) bool {
	var ofKey *mvcc.KeyError
	return engine.IsDamage(err) && !errors.As(err, &ofKey) && !errors.Is(err, replica.ErrFailed)
}

// previous reads the version of a key at a revision.
func (h history) previous(key []byte, rev int64) (*mvccpb.KeyValue, error) {
	kv, err := h.ranges.Previous(key, rev)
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
