package gateway

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/hawser-kv/hawser/proxy/spill"
)

// services answer any read with a value of some size, and tell when a watch begins and ends.
// A watch answers each request with a message that has such a value, too.
type services struct {
	pb.UnimplementedKVServer
	pb.UnimplementedWatchServer
	valueBytes   int
	began, ended chan struct{}
}

func (s *services) Range(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error) {
	return &pb.RangeResponse{Kvs: []*mvccpb.KeyValue{{Value: make([]byte, s.valueBytes)}}}, nil
}

func (s *services) Watch(stream grpc.BidiStreamingServer[pb.WatchRequest, pb.WatchResponse]) error {
	s.began <- struct{}{}
	defer func() { s.ended <- struct{}{} }()
	for {
		r, err := stream.Recv()
		if err != nil {
			<-stream.Context().Done() // as etcd's
			return stream.Context().Err()
		}
		answer := &pb.WatchResponse{WatchId: r.GetCreateRequest().GetWatchId()}
		if s.valueBytes > 0 {
			answer.Events = []*mvccpb.Event{{Kv: &mvccpb.KeyValue{Value: make([]byte, s.valueBytes)}}}
		}
		if err := stream.Send(answer); err != nil {
			return err
		}
	}
}

// start serves the services over a gateway. served is told when a request for a range has
// ended, and holds nothing any more.
func start(t *testing.T, patience time.Duration, valueBytes int) (address string, s *services, served chan struct{}) {
	t.Helper()
	s, served = &services{valueBytes: valueBytes, began: make(chan struct{}, 1), ended: make(chan struct{}, 1)}, make(chan struct{}, 100)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	pb.RegisterKVServer(server, s)
	pb.RegisterWatchServer(server, s)
	pb.RegisterLeaseServer(server, leases{items: valueBytes})
	go func() { _ = server.Serve(l) }() // until it is stopped
	t.Cleanup(server.Stop)
	conn, err := grpc.NewClient(l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	g, err := New(conn, Config{MaxMessageBytes: 1 << 20, Patience: patience, TooLarge: func(*http.Request, error) {}, Reserve: func(*http.Request, int64, int64) (func(), error) {
		return func() {}, nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	web := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == Prefix+"kv/range" {
			defer func() { served <- struct{}{} }()
		}
		g.ServeHTTP(w, r)
	}))
	web.Config.ConnContext = spill.WithConn
	web.Start()
	t.Cleanup(web.Close)
	return web.Listener.Addr().String(), s, served
}

// open sends a request as it is written, and nothing more.
func open(t *testing.T, address, path, body string, length int) net.Conn {
	t.Helper()
	conn, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	if _, err := fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: hawser\r\nContent-Length: %d\r\n\r\n%s", path, length, body); err != nil {
		t.Fatal(err)
	}
	return conn
}

// TestClientsThatStandStillAreLeft: who does not send his request to its end, or takes nothing
// of his answer, holds neither memory nor a connection for long.
func TestClientsThatStandStillAreLeft(t *testing.T) {
	const size = 16 << 20 // as JSON more than the system takes for a client
	address, _, served := start(t, 20*time.Millisecond, size)
	unfinished := open(t, address, "/v3/kv/range", `{"key":`, 100)
	if _, err := io.ReadAll(unfinished); err != nil { // the server ends it
		t.Error(err)
	}
	<-served
	deaf := open(t, address, "/v3/kv/range", `{}`, 2)
	<-served // though nothing was read
	if got, _ := io.Copy(io.Discard, deaf); got >= size {
		t.Errorf("%d bytes came all the same", got)
	}
}

// TestWatchEndsWithItsClient: also when what he has sent was no request, and there is nothing
// to send to him.
func TestWatchEndsWithItsClient(t *testing.T) {
	address, s, _ := start(t, time.Hour, 0)
	for body, length := range map[string]int{
		`{"create_request":{}}`:                           21,
		`{"create_request":{}} and`:                       25,
		`{"create_request":`:                              18,
		`{"create_request":{}} {`:                         10_000, // does not end
		`nonsense` + strings.Repeat(" and more", 100_000): 900_008,
		``: 0,
	} {
		conn := open(t, address, "/v3/watch", body, length)
		<-s.began
		conn.Close()
		<-s.ended
	}
}

// TestWatchGoesBothWays: requests that come while the answer goes on are read, too (etcd/G3).
func TestWatchGoesBothWays(t *testing.T) {
	address, s, _ := start(t, time.Hour, 0)
	body, requests := io.Pipe()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+address+"/v3/watch", body)
	if err != nil {
		t.Fatal(err)
	}
	send := func(id int) {
		// Together they are larger than a message may be.
		if _, err := fmt.Fprintf(requests, `{"create_request":{"watch_id":%d}%s}`, id, strings.Repeat(" ", 3<<19)); err != nil {
			t.Error(err)
		}
	}
	go send(1)
	answer, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	lines := bufio.NewScanner(answer.Body)
	for id := 1; id < 5; id++ {
		if id > 1 {
			send(id)
		}
		if want := fmt.Sprintf(`{"result":{"watch_id":"%d"}}`, id); !lines.Scan() || lines.Text() != want {
			t.Fatalf("%q, want %q", lines.Text(), want)
		}
	}
	requests.Close()
	answer.Body.Close()
	<-s.began
	<-s.ended
}

// TestMessageOfAWatchIsOneChunk of HTTP, whatever its size: APISIX reads messages so.
func TestMessageOfAWatchIsOneChunk(t *testing.T) {
	for _, size := range []int{1, 5000, 3 << 20} {
		address, s, _ := start(t, time.Hour, size)
		answer := bufio.NewReader(open(t, address, "/v3/watch", "{}", 2))
		for line := ""; line != "\r\n"; { // the header
			var err error
			if line, err = answer.ReadString('\n'); err != nil {
				t.Fatal(err)
			}
		}
		var length int
		if _, err := fmt.Fscanf(answer, "%x\r\n", &length); err != nil {
			t.Fatal(err)
		}
		chunk := make([]byte, length)
		if _, err := io.ReadFull(answer, chunk); err != nil || !json.Valid(chunk) || length < size {
			t.Errorf("a value of %d bytes: %d in the first chunk, which is %.100s; %v", size, length, chunk, err)
		}
		<-s.began
	}
}

// TestLargeRequestsAreNotKept: they are refused as gRPC does it, and the client has time to
// read that.
func TestLargeRequestsAreNotKept(t *testing.T) {
	address, _, _ := start(t, time.Hour, 0)
	for _, path := range []string{"/v3/kv/range", "/v3/watch"} {
		response, err := http.Post("http://"+address+path, "", strings.NewReader(`{"key":"`+strings.Repeat("A", 20<<20)))
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(response.Body)
		response.Body.Close()
		want := "grpc: received message larger than max (20971528 vs. 4194304)"
		if err != nil || response.StatusCode != 429 || !strings.Contains(string(body), want) || !strings.Contains(string(body), `"code":8`) {
			t.Errorf("%s: %d %s, %v", path, response.StatusCode, body, err)
		}
	}
}

func dialSocket(t *testing.T, address, path string) *websocket.Conn {
	t.Helper()
	conn, _, err := websocket.DefaultDialer.DialContext(t.Context(), "ws://"+address+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// TestWebSocketHoldsNoMoreThanARequest: its calls end with it; a message that is too large is
// not kept; an answer that is not taken neither.
func TestWebSocketHoldsNoMoreThanARequest(t *testing.T) {
	const size = 16 << 20
	address, s, served := start(t, 20*time.Millisecond, size)
	leaves := dialSocket(t, address, "/v3/watch")
	<-s.began
	leaves.Close()
	<-s.ended

	large := dialSocket(t, address, "/v3/watch")
	<-s.began
	if err := large.WriteMessage(websocket.TextMessage, make([]byte, 5<<20)); err == nil {
		_, _, err = large.ReadMessage()
		if err == nil {
			t.Error("a message of 5 MiB was read")
		}
	}
	<-s.ended

	deaf := dialSocket(t, address, "/v3/kv/range")
	if err := deaf.WriteMessage(websocket.TextMessage, []byte("{}")); err != nil {
		t.Fatal(err)
	}
	<-served // though nothing was read
}

// TestWebSocketAnswersOneRequest of a call that has one, whatever its size, and closes.
func TestWebSocketAnswersOneRequest(t *testing.T) {
	const size = 1_000_000
	address, _, _ := start(t, time.Hour, size)
	conn := dialSocket(t, address, "/v3/kv/range")
	for range 2 {
		if err := conn.WriteMessage(websocket.TextMessage, []byte("{}")); err != nil {
			t.Fatal(err)
		}
	}
	var answer struct{ Kvs []struct{ Value []byte } }
	if err := conn.ReadJSON(&answer); err != nil || len(answer.Kvs) != 1 || len(answer.Kvs[0].Value) != size {
		t.Errorf("%d keys, %v", len(answer.Kvs), err)
	}
	if _, _, err := conn.ReadMessage(); !websocket.IsCloseError(err, websocket.CloseNormalClosure) {
		t.Errorf("after the answer: %v", err)
	}
}

// readWithoutClosing asks for a range and reads until the server ends, which it does not answer.
func readWithoutClosing(t *testing.T, patience time.Duration) *websocket.Conn {
	t.Helper()
	address, _, _ := start(t, patience, 1)
	conn := dialSocket(t, address, "/v3/kv/range")
	conn.SetCloseHandler(func(int, string) error { return nil })
	err := conn.WriteMessage(websocket.TextMessage, []byte("{}"))
	for err == nil {
		_, _, err = conn.ReadMessage()
	}
	return conn
}

// TestWebSocketIsReadUntilTheClientCloses: a socket that gets data after it was closed is reset,
// and what it has not sent of the answer is lost. A ping is enough for that.
func TestWebSocketIsReadUntilTheClientCloses(t *testing.T) {
	conn := readWithoutClosing(t, time.Hour)
	for range 16 { // more than the system buffers
		if err := errors.Join(
			conn.WriteMessage(websocket.PingMessage, nil), conn.WriteMessage(websocket.TextMessage, make([]byte, 1<<20)),
		); err != nil {
			t.Fatal(err)
		}
	}
	if err := conn.WriteMessage(websocket.CloseMessage, nil); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadAll(conn.NetConn()); err != nil {
		t.Errorf("after both have closed: %v", err)
	}
}

// TestWebSocketEndsThoughTheClientNeverCloses: pings do not keep it open either.
func TestWebSocketEndsThoughTheClientNeverCloses(t *testing.T) {
	conn := readWithoutClosing(t, 20*time.Millisecond)
	for began := time.Now(); conn.WriteMessage(websocket.PingMessage, nil) == nil; {
		if time.Since(began) > time.Minute {
			t.Fatal("the connection is still there")
		}
	}
}
