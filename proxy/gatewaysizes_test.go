package proxy

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/gorilla/websocket"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proxy/router"
)

// wantOverGateway makes a call over HTTP and over a WebSocket, and compares the responses.
func wantOverGateway(t *testing.T, addr, path string, request, want proto.Message) {
	t.Helper()
	body := protojson.MarshalOptions{Multiline: true, EmitUnpopulated: true}.Format(request)
	_, overHTTP := httpPost(t, "http://"+addr+path, body)
	conn, _, err := websocket.DefaultDialer.Dial("ws://"+addr+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := conn.WriteMessage(websocket.TextMessage, []byte(body)); err != nil {
		t.Fatal(err)
	}
	_, overSocket, err := conn.ReadMessage()
	if err != nil {
		t.Error(err)
	}
	for _, text := range [][]byte{[]byte(overHTTP), overSocket} {
		got := want.ProtoReflect().New().Interface()
		if err := protojson.Unmarshal(text, got); err != nil || !proto.Equal(got, want) {
			t.Errorf("%s: %.200s, %v", path, text, err)
		}
	}
}

// The server has no scratch space. The first list fits in the memory of responses, the second is replayed, and the third fits in the headroom.
func TestAListThatGRPCServesIsServedAsJSON(t *testing.T) {
	responses := router.NewResponses(router.MinResponseBytes)
	responses.SetHeadroom(func(int64) bool { return true })
	_, addr := startServer(t, newBackend(t, router.Config{Responses: responses}))
	kv := pb.NewKVClient(dial(t, addr))
	for i := range 17 {
		if _, err := kv.Put(t.Context(), &pb.PutRequest{Key: fmt.Appendf(nil, "k%02d", i), Value: bytes.Repeat([]byte{byte(i)}, 1<<20)}); err != nil {
			t.Fatal(err)
		}
	}
	for _, request := range []*pb.RangeRequest{
		{Key: []byte("k"), RangeEnd: []byte("k05")},
		{Key: []byte("k"), RangeEnd: []byte("l")},
		{Key: []byte("k"), RangeEnd: []byte("l"), MinModRevision: 1},
	} {
		want, err := kv.Range(t.Context(), request, grpc.MaxCallRecvMsgSize(1<<30))
		if err != nil {
			t.Fatal(err)
		}
		wantOverGateway(t, addr, "/v3/kv/range", request, want)
		if testing.Short() {
			return
		}
	}
}

// The JSON of a small operation is many times its size.
func TestATransactionThatGRPCTakesIsTakenAsJSON(t *testing.T) {
	_, addr := startServer(t, newBackend(t, router.Config{}), func(c *Config) { c.MaxRequestBytes = 64 << 10 })
	get := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("k")}}}
	inner := &pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("k")}}}
	request := new(pb.TxnRequest)
	for range 60 {
		inner.Success = append(inner.Success, get)
		inner.Failure = append(inner.Failure, get)
		request.Success = append(request.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: inner}})
	}
	want, err := pb.NewKVClient(dial(t, addr)).Txn(t.Context(), request)
	if err != nil {
		t.Fatal(err)
	}
	wantOverGateway(t, addr, "/v3/kv/txn", request, want)

	op := `{"request_put":{"key":"` + strings.Repeat("A", 4000) + `"}},`
	for _, tooLarge := range []string{`{"success":[` + strings.Repeat(op, 1000), `{"success":[{"request_put":{"key":"` + strings.Repeat("A", 6<<20)} {
		if code, body := httpPost(t, "http://"+addr+"/v3/kv/txn", tooLarge); code != 429 || !strings.Contains(body, "grpc: received message larger than max") {
			t.Errorf("%d %.200s", code, body)
		}
	}
}
