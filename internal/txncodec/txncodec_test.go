package txncodec

import (
	"bytes"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
)

const guardedUpdate = `compare {key: "k" target: MOD mod_revision: 300}
	success {request_put {key: "k" value: "v" lease: -7 prev_kv: true}} failure {request_range {key: "k"}}`

var samples = []string{
	guardedUpdate,
	`compare {key: "a" result: LESS version: 0} compare {key: "b" create_revision: 1} success {} success {request_range {}}`,
	`success {request_delete_range {key: "a"}} success {request_put {key: "a" ignore_value: true}} failure {request_range {key: "a" limit: 1}}`,
	`compare {key: "a" range_end: "b" value: "v"}`,
	`success {request_put {key: "a"}} success {request_txn {success {request_put {key: "b"}}}}`,
}

func encode(tb testing.TB, text string) []byte {
	var txn pb.TxnRequest
	if err := prototext.Unmarshal([]byte(text), &txn); err != nil {
		tb.Fatal(err)
	}
	b, err := proto.Marshal(&txn)
	if err != nil {
		tb.Fatal(err)
	}
	return b
}

func compareWithProtobuf(t *testing.T, b []byte) {
	got, want, input := &pb.TxnRequest{Compare: []*pb.Compare{{}}}, &pb.TxnRequest{}, bytes.Clone(b)
	err, wantErr := Unmarshal(input, got), proto.Unmarshal(b, want)
	clear(input) // gRPC reuses its buffer
	if (err == nil) != (wantErr == nil) || err == nil && !proto.Equal(got, want) {
		t.Fatalf("%x: got %v, %v; want %v, %v", b, got, err, want, wantErr)
	}
}

func TestTransactionsAreDecodedAsProtobufDoes(t *testing.T) {
	for _, text := range samples {
		b := encode(t, text)
		for i := range b {
			compareWithProtobuf(t, b[:i])
			for range 256 {
				b[i]++
				compareWithProtobuf(t, b)
			}
		}
	}
}

func FuzzUnmarshal(f *testing.F) {
	for _, text := range samples {
		f.Add(encode(f, text))
	}
	f.Fuzz(compareWithProtobuf)
}

func TestGuardedUpdateIsDecodedDirectly(t *testing.T) {
	var txn pb.TxnRequest
	if !decode(encode(t, guardedUpdate), &txn) {
		t.Fatal("it is left to protobuf")
	}
	if key := txn.Compare[0].Key; &key[0] != &txn.Failure[0].GetRequestRange().Key[0] || cap(key) != len(key) {
		t.Error("its key is not shared, or can grow in place")
	}
}
