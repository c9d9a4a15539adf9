package isolation

import (
	"bytes"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

func TestABatchIsATransactionOfPuts(t *testing.T) {
	keys := numberedKeys("/a/", 5, 8)
	var txn pb.TxnRequest
	if err := proto.Unmarshal(newBatch(keys, valueBytes).request().Materialize(), &txn); err != nil || len(txn.Success) != len(keys) {
		t.Fatalf("got %d operations and error %v", len(txn.Success), err)
	}
	for i, op := range txn.Success {
		if put := op.GetRequestPut(); !bytes.Equal(put.GetKey(), keys[i]) || len(put.GetValue()) != valueBytes {
			t.Errorf("operation %d puts %d bytes at %q", i, len(put.GetValue()), put.GetKey())
		}
	}
}

func TestAReplyHasTheSizeAndTheHeader(t *testing.T) {
	data, err := rawCodec{}.Marshal(&pb.RangeResponse{Header: &pb.ResponseHeader{Revision: 7}, Kvs: []*mvccpb.KeyValue{{Key: []byte("a")}}})
	if err != nil {
		t.Fatal(err)
	}
	r := reply{header: &pb.ResponseHeader{}}
	if err := (rawCodec{}).Unmarshal(data, &r); err != nil || r.header.Revision != 7 || r.bytes != data.Len() {
		t.Errorf("got %+v and error %v", r, err)
	}
}
