package meta

import (
	"errors"

	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// recordFormat is the version of the row with the ClusterRecord, which is what a member outside the
// meta group keeps of its state.
const recordFormat = 1

var (
	recordRows = durable.Rows{Format: recordFormat, BigEndian: true}
	recordKey  = durable.NodeKey("cluster")
)

// ReadRecord returns the node's cluster record, or nil if it has none.
func ReadRecord(r pebble.Reader) (*placementpb.ClusterRecord, error) {
	row, closer, err := r.Get(recordKey)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	record := &placementpb.ClusterRecord{}
	payload, err := recordRows.Open("row of the cluster record", recordKey, row)
	if err == nil {
		err = proto.Unmarshal(payload, record)
	}
	switch err = errors.Join(err, closer.Close()); {
	case err == nil:
		return record, nil
	case durable.IsNewer(err):
		return nil, err
	}
	return nil, &CorruptError{What: "the stored row", Reason: err.Error()}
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
