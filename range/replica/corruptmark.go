package replica

import (
	"encoding/binary"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/pebblerow"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// A corruption mark keeps a replica stopped across restarts when no read would find the fault
// again: its data is readable but wrong. The payload is the replica id (8, big endian).
const corruptMarkFormat = 1

var corruptMarks = durable.Rows{Format: corruptMarkFormat, BigEndian: true}

// AnyReplica in a corruption mark stands for whichever replica the range's rows belong to.
const AnyReplica = 0

// StageCorruptMark stages the mark of a replica. It is deleted with the replica's other rows.
func StageCorruptMark(b *pebble.Batch, rangeID, replicaID uint64) error {
	key := durable.GroupKey(rangeID, durable.KindCorrupt)
	return b.Set(key, corruptMarks.Seal(binary.BigEndian.AppendUint64(corruptMarks.Begin(nil), replicaID), 0, key), nil)
}

// CheckCorruptMark returns ErrCorrupt if the node's replica in d is marked.
func CheckCorruptMark(r pebble.Reader, d *rangepb.RangeDescriptor, nodeID uint64) error {
	key := durable.GroupKey(d.RangeId, durable.KindCorrupt)
	row, found, err := pebblerow.Get(r, key)
	if err != nil || !found {
		return err
	}
	payload, err := corruptMarks.Open("corruption mark", key, row)
	if durable.IsNewer(err) {
		return err
	}
	if local := d.ReplicaOn(nodeID); err == nil && len(payload) == 8 && local != nil {
		if id := binary.BigEndian.Uint64(payload); id != AnyReplica && id != local.ReplicaId {
			return nil
		}
	}
	return fmt.Errorf("%w: range %d was marked as corrupt and waits to be replaced", ErrCorrupt, d.RangeId)
}
