package replica

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/pebblerow"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/raftlog"
)

// ErrRemoved refuses what would bring back a replica that was removed from this node.
var ErrRemoved = fmt.Errorf("%w: it was removed", ErrNoReplica)

// Tombstone is what a node keeps of a range after it has removed a replica of it. That
// replica has lost its votes and its log, so it must never take part again.
type Tombstone struct {
	RangeID uint64
	// MinReplicaID is the smallest replica id still allowed on this node. It only grows.
	MinReplicaID uint64
	// Start is the first key of the range, and Epoch one that the range has had. Another range
	// that has this key at a lower epoch has not applied the split that begins the removed
	// replica. One that has it at a higher epoch got it by a merge. If a later range has taken the
	// key from the replica, Epoch is that range's.
	Start []byte
	Epoch uint64
}

// MergedAway returns the tombstone of a range that a merge has ended. It allows no replica.
func MergedAway(last *rangepb.RangeDescriptor) Tombstone {
	return Tombstone{RangeID: last.RangeId, MinReplicaID: math.MaxUint64, Start: last.Start, Epoch: last.Epoch}
}

// IsMergedAway reports whether the range has ended.
func (t Tombstone) IsMergedAway() bool { return t.MinReplicaID == math.MaxUint64 }

// tombstoneFormat is the version of the row: MinReplicaID | Epoch (8 each, big endian) | Start.
// No release wrote format 1, which had no epoch.
const tombstoneFormat = 2

var tombstoneRows = durable.Rows{Format: tombstoneFormat, BigEndian: true, Corrupt: ErrCorrupt}

// Allows reports whether the replica may be on this node.
func (t Tombstone) Allows(replicaID uint64) bool { return replicaID >= t.MinReplicaID }

// Row returns the tombstone as the engine keeps it.
func (t Tombstone) Row() raftlog.Row {
	key := durable.TombstoneKey(t.RangeID)
	row := binary.BigEndian.AppendUint64(tombstoneRows.Begin(nil), t.MinReplicaID)
	row = binary.BigEndian.AppendUint64(row, t.Epoch)
	return raftlog.Row{Key: key, Value: tombstoneRows.Seal(append(row, t.Start...), 0, key)}
}

// ReadTombstone returns the tombstone of a range; if it has none, one that allows every
// replica. Errors: ErrCorrupt, *durable.NewerFormatError, those of the engine.
func ReadTombstone(r pebble.Reader, rangeID uint64) (Tombstone, error) {
	key := durable.TombstoneKey(rangeID)
	row, found, err := pebblerow.Get(r, key)
	if err != nil || !found {
		return Tombstone{RangeID: rangeID}, err
	}
	return decodeTombstone(key, row)
}

// Tombstones returns all tombstones of the node. Errors are those of ReadTombstone.
func Tombstones(r pebble.Reader) (all []Tombstone, _ error) {
	lower, upper := durable.TombstoneKeys()
	if err := pebblerow.Visit(r, lower, upper, func(key, row []byte) error {
		t, err := decodeTombstone(key, row)
		all = append(all, t)
		return err
	}); err != nil {
		return nil, err
	}
	return all, nil
}

func decodeTombstone(key, row []byte) (Tombstone, error) {
	payload, err := tombstoneRows.Open("tombstone row", key, row)
	switch {
	case err != nil:
		return Tombstone{}, err
	case len(payload) < 16:
		return Tombstone{}, fmt.Errorf("%w: tombstone row %x: a payload of %d bytes", ErrCorrupt, key, len(payload))
	}
	return Tombstone{
		RangeID:      binary.BigEndian.Uint64(key[len(key)-8:]),
		MinReplicaID: binary.BigEndian.Uint64(payload),
		Start:        bytes.Clone(payload[16:]),
		Epoch:        binary.BigEndian.Uint64(payload[8:]),
	}, nil
}
