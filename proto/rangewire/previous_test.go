package rangewire

import (
	"bytes"
	"errors"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
)

func TestPreviousVersionsCross(t *testing.T) {
	key := []byte("k")
	previous := &mvccpb.KeyValue{Key: key, Value: []byte("old"), CreateRevision: 2, ModRevision: 4, Version: 3, Lease: -7}
	put := mvcc.EventOf(mvcc.Effect{Key: key, Value: []byte("new"), CreateRevision: 2, Version: 4}, 5)
	for _, e := range []mvcc.Event{put, mvcc.EventOf(mvcc.Effect{Key: key, Tombstone: true}, 5)} {
		plain := AppendEvent(nil, &e)
		if e.PrevKv = previous; !bytes.Equal(AppendEvent(nil, &e), plain) || !bytes.Equal(AppendEventWithPrevious(nil, &e, nil), plain) {
			t.Errorf("%+v: the event differs without its previous version", e)
		}
		b := AppendEventWithPrevious(nil, &e, previous)
		if got, err := DecodeEvents(b); err != nil || len(got) != 1 || !proto.Equal(got[0].Kv, e.Kv) || !proto.Equal(got[0].PrevKv, previous) {
			t.Errorf("%+v is decoded as %+v, %v", e, got, err)
		}
		for n := 1; n < len(b); n++ {
			if _, err := DecodeEvents(b[:n]); !errors.Is(err, ErrMalformed) {
				t.Errorf("the first %d bytes of %+v: %v", n, e, err)
			}
		}
	}
	if _, err := DecodeEvents(AppendEventWithPrevious(nil, &put, put.Kv)); !errors.Is(err, ErrMalformed) {
		t.Errorf("a previous version that is not older: %v", err)
	}
}
