package gateway

import (
	"bytes"
	"encoding/json"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

func randomTxn(r *rand.Rand, depth int) *pb.TxnRequest {
	txn := new(pb.TxnRequest)
	for range r.IntN(8) {
		key := bytes.Repeat([]byte{byte(r.Uint32())}, r.IntN(1<<r.IntN(12)))
		op := new(pb.RequestOp)
		switch r.IntN(5) {
		case 0:
			op.Request = &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key, Limit: r.Int64(), SortOrder: pb.RangeRequest_DESCEND}}
		case 1:
			op.Request = &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Value: key, PrevKv: true}}
		case 2:
			op.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{RangeEnd: key}}
		case 3:
			txn.Compare = append(txn.Compare, &pb.Compare{Key: key, TargetUnion: &pb.Compare_Version{}})
		default:
			if depth > 0 {
				op.Request = &pb.RequestOp_RequestTxn{RequestTxn: randomTxn(r, depth-1)}
			}
		}
		if r.IntN(2) == 0 {
			txn.Success = append(txn.Success, op)
		} else {
			txn.Failure = append(txn.Failure, op)
		}
	}
	return txn
}

// decodeLongTxn decodes some JSON after so many spaces that it is read one operation at a time.
func decodeLongTxn(text string, limit int) (*pb.TxnRequest, error) {
	body := &requestBody{ReadCloser: io.NopCloser(strings.NewReader(strings.Repeat(" ", limit) + text)), limit: int64(limit), cancel: func() {}}
	txn := new(pb.TxnRequest)
	return txn, newMarshaler().NewDecoder(body).Decode(txn)
}

func TestLongTransactionsAreDecodedLikeShortOnes(t *testing.T) {
	r := rand.New(rand.NewPCG(5, 6))
	for i := range 100 {
		want := randomTxn(r, 3)
		text := protojson.MarshalOptions{UseProtoNames: i%2 == 0, EmitUnpopulated: i%3 == 0}.Format(want)
		if got, err := decodeLongTxn(text, max(jsonFactor*proto.Size(want), len(text))); err != nil || !proto.Equal(got, want) {
			t.Fatalf("%.1000s: %v", text, err)
		}
	}
	for _, text := range []string{
		`{"other":[1,{}],"success":null,"failure":[{"request_txn":null,"other":1},{"request_put":null,"requestTxn":{}}]}`,
		`{"success":[null]}`, `{"compare":[null]}`, `{"success":{}}`, `[]`, `{"success":[{}`, `{"success":[{"request_put":{"key":1}}]}`,
		`{"success":[{"request_put":{},"request_txn":{}}]}`, `{"success":[{},]}`, `{1:2}`,
		strings.Repeat(`{"success":[{"request_txn":`, 6000) + "{}" + strings.Repeat("}]}", 6000),
	} {
		want := new(pb.TxnRequest)
		wantErr := newMarshaler().Unmarshal([]byte(text), want)
		if got, err := decodeLongTxn(text, 1<<20); (err == nil) != (wantErr == nil) || err == nil && !proto.Equal(got, want) {
			t.Errorf("%.100s: %v, want %v", text, err, wantErr)
		}
	}
}

func TestErrorOfAStreamEndsItsLine(t *testing.T) {
	address, _, _ := start(t, time.Hour, 0)
	resp, err := http.Post("http://"+address+"/v3/lease/keepalive", "application/json", strings.NewReader("{}"))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if body, err := io.ReadAll(resp.Body); err != nil || !json.Valid(body) || !bytes.HasSuffix(body, []byte("}\n")) {
		t.Errorf("%q, %v", body, err)
	}
}
