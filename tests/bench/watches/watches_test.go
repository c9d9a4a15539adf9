package watches

import (
	"bytes"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

func TestEventsOfAWatchResponseAreCounted(t *testing.T) {
	response := &pb.WatchResponse{Header: &pb.ResponseHeader{Revision: 9}, WatchId: 3, Created: true}
	for i := range int64(5) {
		response.Events = append(response.Events, &mvccpb.Event{Kv: &mvccpb.KeyValue{Key: []byte("k"), Value: []byte("v"), ModRevision: 4 + i}})
	}
	response.Events[2].Kv.Key = []byte("a")
	response.Events[1].PrevKv = &mvccpb.KeyValue{ModRevision: 2}
	b, err := proto.Marshal(response)
	if err != nil {
		t.Fatal(err)
	}
	var f frame
	if err := f.parse(b); err != nil || f != (frame{watcher: 3, created: true, events: 5, previous: 1, first: 4, last: 8, lowKey: "a", highKey: "k"}) {
		t.Errorf("%+v, %v", f, err)
	}
	if err := new(frame).parse(b[:len(b)-1]); err == nil {
		t.Error("a response that is cut off is taken")
	}
	if err := new(frame).parse(append(b, b...)); err == nil {
		t.Error("repeated events are taken")
	}
}

func TestEachWatchedKeyHasOneNarrowWatcher(t *testing.T) {
	const keys = 10_000
	k := keyspace(keys)
	requests, each := k.requests(delivery{watchers: k.prefixes(), revisions: keys, narrow: true}, keys+70)
	if each != 5 || requests[0].StartRevision != 71 {
		t.Errorf("%d events from revision %d", each, requests[0].StartRevision)
	}
	for i := 0; i < keys; i += 37 {
		key, watchers := k.key(i), 0
		for _, r := range requests {
			if bytes.Compare(r.Key, key) <= 0 && bytes.Compare(key, r.RangeEnd) < 0 {
				watchers++
			}
		}
		if watchers != 1 {
			t.Errorf("%s has %d watchers", key, watchers)
		}
	}
}
