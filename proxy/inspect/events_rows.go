package inspect

import (
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/pebblerow"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// rowFormat is that of the row with the events of one kind.
const rowFormat = 1

// saveInterval is the least time between two writes, so a wave of events costs few fsyncs. A start or a stop ends it early.
const saveInterval = time.Second

var sealed = durable.Rows{Format: rowFormat, BigEndian: true}

func rowKey(kind string) []byte { return durable.NodeKey("events/" + kind) }

// load reads the stored events. It skips a row that it cannot read, because the other members have those events too.
func load(r pebble.Reader) map[string][]*adminpb.ClusterEvent {
	events := map[string][]*adminpb.ClusterEvent{}
	for _, kind := range EventKinds {
		key := rowKey(kind)
		row, _, _ := pebblerow.Get(r, key) // What is absent or unreadable has no seal.
		var stored adminpb.ListEventsResponse
		if payload, err := sealed.Open("event log", key, row); err == nil && proto.Unmarshal(payload, &stored) == nil {
			events[kind] = stored.Events
		}
	}
	return events
}

// Save stores the kinds that have changed, and holds no lock while it waits for the disk. A task calls it, and
// so does the member before a clean stop, once that task has ended.
func (l *EventLog) Save() {
	l.mu.Lock()
	changed := l.mu.dirty
	saved := l.mu.saved
	l.mu.dirty = map[string][]*adminpb.ClusterEvent{}
	l.mu.saved = make(chan struct{})
	l.mu.Unlock()
	if len(changed) == 0 {
		return
	}
	err := l.cfg.Guard(func() error {
		b := l.cfg.DB.NewBatch()
		for _, kind := range slices.Sorted(maps.Keys(changed)) {
			key := rowKey(kind)
			row, err := proto.MarshalOptions{Deterministic: true}.MarshalAppend(sealed.Begin(nil), &adminpb.ListEventsResponse{Events: changed[kind]})
			if err == nil {
				err = b.Set(key, sealed.Seal(row, 0, key), nil)
			}
			if err != nil {
				return errors.Join(err, b.Close())
			}
		}
		return errors.Join(b.Commit(pebble.Sync), b.Close())
	})
	if err == nil { // A failure is a fault of the engine, which the node reports.
		close(saved)
	}
}
