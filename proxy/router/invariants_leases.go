package router

import (
	"bytes"
	"slices"

	"github.com/hawser-kv/hawser/proto/rangepb"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// These checks do not repeat a lookup, because that could send a message or fill the cache of leases.

// verifyPage checks that a page of keys continues the lookup, and ends before the next one begins.
func (k *leaseLookup) verifyPage(keys [][]byte, next []byte) {
	var last []byte
	if len(k.keys) > 0 {
		last = k.keys[len(k.keys)-1]
	}
	for _, key := range keys {
		if !k.piece.Span().Contains(key) || last != nil && bytes.Compare(key, last) <= 0 || len(next) > 0 && bytes.Compare(key, next) >= 0 {
			invariants.Failf("lease keys: the page of lease %d in %v has %q after %q, and the next begins at %q", k.lease, k.piece.Span(), key, last, next)
		}
		last = key
	}
}

// verifyOneLookup checks that a lookup from the first piece to the last has covered them all, and keeps
// the keys that a lookup in each piece would find.
func verifyOneLookup(lease int64, pieces []rangepb.Piece, keys [][]byte, next []byte, dropped func(key []byte) bool) {
	hull := rangepb.Span{Start: pieces[0].Start, End: pieces[len(pieces)-1].End}
	if next != nil || slices.ContainsFunc(pieces, func(p rangepb.Piece) bool { return !hull.Covers(p.Span()) }) {
		invariants.Failf("lease keys: the lookup of lease %d in %v, which goes on at %q, does not cover its %d pieces", lease, hull, next, len(pieces))
	}
	for _, key := range keys {
		inside := slices.ContainsFunc(pieces, func(p rangepb.Piece) bool { return p.Span().Contains(key) })
		if dropped(key) == inside {
			invariants.Failf("lease keys: %q of lease %d is in a piece: %t, and is dropped: %t", key, lease, inside, inside)
		}
	}
}
