package etcdfile

import (
	"bytes"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/importmark"
)

func TestRowsAreEncodedAsProtobufDoes(t *testing.T) {
	for _, v := range []mvcc.Version{
		{CreateRevision: 2, Number: 300, Value: make([]byte, 200), Lease: -7, Origin: importmark.ImportReplaced},
		{CreateRevision: 1 << 40, Number: 1},
		{Tombstone: true},
	} {
		v.Key = []byte("key")
		v.Revision = 1 << 40
		kv := &mvccpb.KeyValue{Key: v.Key}
		if !v.Tombstone {
			v.KeyValue(kv)
			v.Origin.Mark(kv)
		}
		want, err := proto.Marshal(kv)
		var got []byte
		if err == nil {
			err = open(t, build(t, &State{}, []mvcc.Version{v})).each(keyBucket, func(_, row []byte) error {
				got = bytes.Clone(row)
				return nil
			})
		}
		if err != nil || !bytes.Equal(got, want) {
			t.Errorf("%v: got %x, want %x, error %v", kv, got, want, err)
		}
	}
}
