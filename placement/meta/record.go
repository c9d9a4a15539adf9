package meta

import (
	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/pebblerow"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// recordFormat is the version of the row with the ClusterRecord, which is what a member outside the
// meta group keeps of its state.
const recordFormat = 1

var (
	recordRows = durable.Rows{Format: recordFormat, BigEndian: true}
	recordKey  = durable.NodeKey("cluster")
)

// ReadNodeRow passes the payload of one of the node's own rows to decode, which must not keep it. A row that cannot be
// opened or decoded is a *CorruptError, or a *durable.NewerFormatError.
func ReadNodeRow(r pebble.Reader, rows durable.Rows, what string, key []byte, decode func(payload []byte) error) (found bool, _ error) {
	row, found, err := pebblerow.Get(r, key)
	if !found || err != nil {
		return false, err
	}
	payload, err := rows.Open(what, key, row)
	if err == nil {
		err = decode(payload)
	}
	if err != nil && !durable.IsNewer(err) {
		err = &CorruptError{What: "the stored row", Reason: err.Error()}
	}
	return true, err
}

// ReadRecord returns the node's cluster record, or nil if it has none.
func ReadRecord(r pebble.Reader) (*placementpb.ClusterRecord, error) {
	record := &placementpb.ClusterRecord{}
	found, err := ReadNodeRow(r, recordRows, "row of the cluster record", recordKey, func(payload []byte) error { return proto.Unmarshal(payload, record) })
	if !found || err != nil {
		return nil, err
	}
	return record, nil
}

// WriteRecord replaces the node's cluster record, durably.
func WriteRecord(w pebble.Writer, record *placementpb.ClusterRecord) error {
	row, err := proto.MarshalOptions{Deterministic: true}.MarshalAppend(recordRows.Begin(nil), record)
	if err != nil {
		return err
	}
	return w.Set(recordKey, recordRows.Seal(row, 0, recordKey), pebble.Sync)
}

// Outside reports whether a record, which may be nil, shows that a meta replica with this applied
// index is not in the group. The entry that adds the replica again has a higher index than the record.
func Outside(record *placementpb.ClusterRecord, applied uint64) bool {
	return record != nil && record.Heartbeat.GetMetaIndex() >= applied
}
