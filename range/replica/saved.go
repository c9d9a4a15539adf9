package replica

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/capacity/shortage"
	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/pebblerow"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/raftlog"
)

var (
	// ErrNoReplica: this node has no replica of the range.
	ErrNoReplica = errors.New("replica: no replica of the range here")
	// ErrCorrupt: a row of a replica is damaged, or its rows contradict each
	// other. The replica is not served. It never marks a shortage.
	ErrCorrupt = errors.New("replica: corrupt")
)

// Saved is the state of a replica as its rows say.
type Saved struct {
	Descriptor *rangepb.RangeDescriptor
	Resolved   int64
	// Clipped says that Descriptor ends before the span that the log speaks of (R11).
	Clipped bool
}

// Stage stages the rows with which a replica begins, as the first of a cluster
// or by a split: its descriptor, its applied state with the resolved revision,
// and its Raft state, over which it never writes if it is there
// (revisions.md R11). The batch must be committed with a sync. It stages
// nothing and returns false if the node is not in the descriptor.
func Stage(r pebble.Reader, b *pebble.Batch, nodeID uint64, desc *rangepb.RangeDescriptor, resolved int64) (bool, error) {
	if desc.ReplicaOn(nodeID) == nil {
		return false, nil
	}
	voters, learners := desc.ReplicaIDs()
	state := appendMessage(nil, &rangepb.RangeState{Format: rangeStateFormat, Resolved: resolved})
	if err := raftlog.BootstrapWithLearners(r, b, desc.RangeId, voters, learners, state); err != nil {
		return false, fmt.Errorf("replica: begin range %d: %w", desc.RangeId, err)
	}
	return true, stageDescriptor(b, desc, false)
}

// List returns the ids of the ranges that have a replica on the engine, in
// ascending order.
func List(r pebble.Reader) (ids []uint64, err error) {
	it, err := r.NewIter(&pebble.IterOptions{LowerBound: durable.GroupKey(durable.MetaGroupID+1, 0), UpperBound: []byte{durable.GroupPrefix + 1}})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	const groupKeyLen = 1 + 8
	for ok := it.First(); ok; {
		if len(it.Key()) < groupKeyLen {
			return nil, fmt.Errorf("%w: group row %x", ErrCorrupt, it.Key())
		}
		id := binary.BigEndian.Uint64(it.Key()[1:])
		if ok = it.SeekGE(durable.GroupKey(id, durable.KindDescriptor)); ok && string(it.Key()) == string(durable.GroupKey(id, durable.KindDescriptor)) {
			ids = append(ids, id)
		}
		ok = it.SeekGE(durable.GroupKey(id+1, 0))
	}
	return ids, it.Error()
}

// Load returns the state of a replica without starting it, or ErrNoReplica.
func Load(r pebble.Reader, rangeID uint64) (Saved, error) {
	key := durable.GroupKey(rangeID, durable.KindDescriptor)
	row, found, err := pebblerow.Get(r, key)
	if err != nil {
		return Saved{}, fmt.Errorf("replica: range %d: read descriptor: %w", rangeID, err)
	}
	if !found {
		return Saved{}, fmt.Errorf("%w: range %d", ErrNoReplica, rangeID)
	}
	desc, err := DecodeDescriptor(key, row)
	if err != nil {
		return Saved{}, err
	}
	if desc.RangeId != rangeID {
		return Saved{}, fmt.Errorf("%w: range %d has the descriptor of range %d", ErrCorrupt, rangeID, desc.RangeId)
	}
	applied, err := raftlog.ReadApplied(r, rangeID)
	if err != nil {
		return Saved{}, shortage.OrDamage(ErrCorrupt, fmt.Errorf("range %d: %w", rangeID, err))
	}
	resolved, err := decodeRangeState(applied.Machine)
	if err != nil {
		return Saved{}, fmt.Errorf("range %d: %w", rangeID, err)
	}
	return Saved{Descriptor: desc, Resolved: resolved, Clipped: isClipRow(row)}, nil
}

// descriptorFormat is the version of the row of a descriptor. clipFormat is the next one.
const descriptorFormat = 1

// descriptorRows says how it is sealed. The payload is the RangeDescriptor.
var descriptorRows = durable.Rows{Format: descriptorFormat, BigEndian: true, Corrupt: ErrCorrupt}

// clipFormat is all that marks the descriptor of a clipped replica, so the mark travels in snapshots.
const clipFormat = 2

var clipRows = durable.Rows{Format: clipFormat, BigEndian: true, Corrupt: ErrCorrupt}

func isClipRow(row []byte) bool { return len(row) > 0 && row[0] == clipFormat }

// DescriptorRow returns the row of the descriptor of a replica, which may be clipped.
func DescriptorRow(desc *rangepb.RangeDescriptor, clipped bool) raftlog.Row {
	key, rows := durable.GroupKey(desc.RangeId, durable.KindDescriptor), descriptorRows
	if clipped {
		rows = clipRows
	}
	return raftlog.Row{Key: key, Value: rows.Seal(appendMessage(rows.Begin(nil), desc), 0, key)}
}

func stageDescriptor(b *pebble.Batch, desc *rangepb.RangeDescriptor, clipped bool) error {
	row := DescriptorRow(desc, clipped)
	return b.Set(row.Key, row.Value, nil)
}

// DecodeDescriptor decodes the row of a replica's descriptor.
func DecodeDescriptor(key, row []byte) (*rangepb.RangeDescriptor, error) {
	rows := descriptorRows
	if isClipRow(row) {
		rows = clipRows
	}
	payload, err := rows.Open("descriptor row", key, row)
	if err != nil {
		return nil, err
	}
	desc := new(rangepb.RangeDescriptor)
	if err := proto.Unmarshal(payload, desc); err != nil {
		return nil, fmt.Errorf("%w: descriptor row %x: %v", ErrCorrupt, key, err)
	}
	return desc, nil
}

// rangeStateFormat is the version of RangeState, the range's part of the
// applied state.
const rangeStateFormat = 1

func decodeRangeState(b []byte) (resolved int64, err error) {
	var st rangepb.RangeState
	if err := proto.Unmarshal(b, &st); err != nil {
		return 0, fmt.Errorf("%w: range state: %v", ErrCorrupt, err)
	}
	if st.Format > rangeStateFormat {
		return 0, &durable.NewerFormatError{What: "range state", Format: st.Format, Known: rangeStateFormat}
	}
	if st.Format != rangeStateFormat {
		return 0, fmt.Errorf("%w: range state of format %d", ErrCorrupt, st.Format)
	}
	if st.Resolved < 0 {
		return 0, fmt.Errorf("%w: resolved revision %d", ErrCorrupt, st.Resolved)
	}
	return st.Resolved, nil
}
