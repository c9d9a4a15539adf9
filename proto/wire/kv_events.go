package wire

import (
	"sync"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/proto/fields"
)

// spareEvents saves AppendEvent an allocation.
var spareEvents = sync.Pool{New: func() any { return new(mvccpb.Event) }}

// AppendEvent appends an event as it stands in a WatchResponse. previous may be nil.
func AppendEvent(b []byte, kind mvccpb.Event_EventType, kv, previous *mvccpb.KeyValue) []byte {
	const eventsField = 11
	e := spareEvents.Get().(*mvccpb.Event)
	e.Type, e.Kv, e.PrevKv = kind, kv, previous
	b = fields.AppendMessage(b, eventsField, e)
	e.Kv, e.PrevKv = nil, nil
	spareEvents.Put(e)
	return b
}

// NextEvent takes the first of some events that AppendEvent has encoded, and returns its key and its size.
func NextEvent(events *[]byte) (key []byte, size int) {
	before := len(*events)
	_, _, event := fields.NextField(events)
	return fields.FindField(fields.FindField(event, 2), 1), before - len(*events)
}
