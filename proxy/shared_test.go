package proxy

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/tests/support/deadline"
)

// http2Client sends all its requests on one connection, as a reverse proxy does.
type http2Client struct {
	*http.ClientConn
	addr string
}

func newHTTP2Client(t *testing.T, addr string) http2Client {
	t.Helper()
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetUnencryptedHTTP2(true)
	conn, err := transport.NewClientConn(t.Context(), "http", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return http2Client{conn, addr}
}

func (c http2Client) try(t *testing.T, method, path, contentType string, body io.Reader) (*http.Response, error) {
	r, err := http.NewRequestWithContext(deadline.Context(t), method, "http://"+c.addr+path, body)
	if err != nil {
		return nil, err
	}
	r.Header.Set("Content-Type", contentType)
	return c.RoundTrip(r)
}

func (c http2Client) send(t *testing.T, method, path, contentType string, body io.Reader) *http.Response {
	t.Helper()
	resp, err := c.try(t, method, path, contentType, body)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { resp.Body.Close() })
	return resp
}

func (c http2Client) wantText(t *testing.T, method, path, body, want string) {
	t.Helper()
	resp := c.send(t, method, path, "application/json", strings.NewReader(body))
	if got, err := io.ReadAll(resp.Body); err != nil || !strings.Contains(string(got), want) {
		t.Fatalf("%s: %s %.200s, %v", path, resp.Status, got, err)
	}
}

// put makes a call of gRPC, and returns its status code.
func (c http2Client) put(t *testing.T, value []byte) string {
	t.Helper()
	message, err := proto.Marshal(&pb.PutRequest{Key: []byte("a"), Value: value})
	if err != nil {
		t.Fatal(err)
	}
	framed := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message))), message...)
	resp := c.send(t, http.MethodPost, pb.KV_Put_FullMethodName, "application/grpc", bytes.NewReader(framed))
	if _, err := io.ReadAll(resp.Body); err != nil {
		t.Fatal(err)
	}
	return resp.Header.Get("Grpc-Status") + resp.Trailer.Get("Grpc-Status")
}

func TestOneConnectionCarriesBothKindsOfRequest(t *testing.T) {
	_, addr := startServer(t, newBackend(t, router.Config{}))
	for _, grpcFirst := range []bool{false, true} {
		c := newHTTP2Client(t, addr)
		for i := range 6 {
			if grpcFirst == (i%2 == 0) {
				if code := c.put(t, make([]byte, 1<<20)); code != "0" {
					t.Fatalf("put: status %q", code)
				}
				continue
			}
			c.wantText(t, http.MethodGet, "/health", "", `"health":"true"`)
			c.wantText(t, http.MethodPost, "/v3/kv/put", `{"key":"YQ==","value":"`+strings.Repeat("MTEx", 400_000)+`"}`, "revision")
			c.wantText(t, http.MethodPost, "/v3/kv/range", `{"key":"YQ=="}`, strings.Repeat("MTEx", 400_000))
		}
	}
}

// A kubelet's probes use HTTP/2 where TLS offers it.
func TestProbesOverHTTP2AreAnsweredBeforeTheServerIsReady(t *testing.T) {
	ready := make(chan struct{})
	_, addr := startServer(t, newBackend(t, router.Config{}), func(c *Config) { c.Ready, c.HeaderTimeout = ready, time.Hour })
	waiting := pb.NewKVClient(dial(t, addr))
	answered := make(chan error, 1)
	go func() {
		_, err := waiting.Put(t.Context(), &pb.PutRequest{Key: []byte("a")})
		answered <- err
	}()
	c := newHTTP2Client(t, addr)
	c.wantText(t, http.MethodGet, "/version", "", "etcdserver")
	if code := c.put(t, nil); code != "14" || len(answered) > 0 {
		t.Errorf("before the server is ready: status %q, and %d answers on a connection of gRPC", code, len(answered))
	}
	close(ready)
	if code := c.put(t, nil); code != "0" {
		t.Errorf("once the server is ready: status %q", code)
	}
	if err := deadline.Receive(t, answered); err != nil {
		t.Error(err)
	}
}

func TestDrainLetsRequestsOverHTTP2End(t *testing.T) {
	began, finish := make(chan struct{}), make(chan struct{})
	s, addr := startServer(t, newBackend(t, router.Config{}), func(c *Config) {
		c.Debug = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			close(began)
			<-finish
			_, _ = w.Write(make([]byte, 8<<20))
		})
	})
	c := newHTTP2Client(t, addr)
	c.put(t, nil)
	drained := make(chan error, 1)
	go func() {
		<-began
		go func() { drained <- s.Drain(t.Context()) }()
		// net/http closes a connection a second after its last request.
		select {
		case err := <-drained:
			t.Errorf("the drain ended before the request: %v", err)
		case <-time.After(1200 * time.Millisecond):
		}
		close(finish)
	}()
	if n, err := io.Copy(io.Discard, c.send(t, http.MethodGet, "/debug/slow", "", nil).Body); n != 8<<20 || err != nil {
		t.Errorf("%d bytes, %v", n, err)
	}
	if err := deadline.Receive(t, drained); err != nil {
		t.Errorf("drain: %v", err)
	}
}

func TestDrainCutsOffAStreamOverHTTP2(t *testing.T) {
	b := newBackend(t, router.Config{})
	s, addr := startWithWatch(t, b, newEmptyWatchServer(b.router.Responses()))
	stream := bufio.NewReader(newHTTP2Client(t, addr).send(t, http.MethodPost, "/v3/watch", "", strings.NewReader(`{"create_request":{}}`)).Body)
	if line, err := stream.ReadString('\n'); !strings.Contains(line, "created") {
		t.Fatalf("%q, %v", line, err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 1200*time.Millisecond)
	defer cancel()
	if err := s.Drain(ctx); err == nil {
		t.Error("the drain did not report the stream")
	}
	if _, err := io.ReadAll(stream); err == nil {
		t.Error("the stream ended without an error")
	}
}

// dialAsProxy makes the server take a client of grpc-go for a reverse proxy.
func dialAsProxy(ctx context.Context, addr string) (net.Conn, error) {
	c, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	return &proxyLikeConn{Conn: c}, err
}

// proxyLikeConn adds a setting to those that follow the preface.
type proxyLikeConn struct {
	net.Conn
	writes int
}

func (c *proxyLikeConn) Write(p []byte) (int, error) {
	if c.writes++; c.writes != 2 {
		return c.Conn.Write(p)
	}
	frames := slices.Concat(p[:9], []byte{0, byte(noPush.ID), 0, 0, 0, 0}, p[9:])
	frames[2] += 6
	_, err := c.Conn.Write(frames)
	return len(p), err
}

// TestOnASharedConnection repeats the tests that depend on gRPC's transport with ServeHTTP's. dial knows it by isOnSharedConnection.
func TestOnASharedConnection(t *testing.T) {
	for name, test := range map[string]func(*testing.T){
		"large responses":   TestLargeResponsesShareTheMemory,
		"spilled responses": TestSpilledResponsesEqualThoseFromMemory,
		"replayed list":     TestAListIsReplayedWhenTheDiskFillsUp,
		"slow scratch file": TestASlowScratchFileDelaysNoOtherCallOfItsConnection,
		"lost scratch file": TestALostScratchFileFailsOnlyItsCall,
		"spilled events":    TestATwinSpillsItsOwnEventsAfterAWait,
		"compression":       TestACompressedStreamIsRecognized,
		"drain":             TestDrainLetsRequestsEnd,
		"encoded events":    TestEncodedEventsArriveByTheExpectedServer,
	} {
		t.Run(name, test)
	}
}

func TestEncodedEventsArriveByTheExpectedServer(t *testing.T) {
	_, addr := startWithWatch(t, newBackend(t, router.Config{}), packedWatch{})
	stream, err := pb.NewWatchClient(dial(t, addr)).Watch(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if r, err := stream.Recv(); err != nil || r.Created != isOnSharedConnection(t) || len(r.Events) != 2 || len(r.Events[1].Kv.Value) != 100_000 {
			t.Fatalf("%.200v, %v", r, err)
		}
	}
}

func isOnSharedConnection(t testing.TB) bool {
	return strings.HasPrefix(t.Name(), "TestOnASharedConnection")
}

// A response's memory is no longer counted after the deadline of its call, so the server must let go of it.
func TestAnUnreadCallEndsAtItsDeadline(t *testing.T) {
	_, addr := startWithWatch(t, newBackend(t, router.Config{}), packedWatch{})
	for _, settings := range [][]http2.Setting{haproxy, grpcC} {
		c := newFrameClient(t, addr, settings) // It grants no window.
		c.request(1, http.MethodPost, pb.Watch_Watch_FullMethodName, "", "content-type", "application/grpc", "user-agent", "grpc-c", "grpc-timeout", "200m")
		for f := c.next(); f.Header().Type != http2.FrameRSTStream && !f.Header().Flags.Has(http2.FlagDataEndStream) || f.Header().StreamID != 1; {
			f = c.next()
		}
		c.check(c.WriteWindowUpdate(0, 1<<10))
		c.call(3, "")
	}
}

func TestStreamsBeyondTheLimitAreRefused(t *testing.T) {
	w := lateWatch{answer: make(chan struct{})}
	_, addr := startWithWatch(t, newBackend(t, router.Config{}), w, func(c *Config) { c.MaxConcurrentStreams = 2 })
	for _, settings := range [][]http2.Setting{haproxy, grpcC} {
		c := newFrameClient(t, addr, settings)
		c.shakeHands()
		for _, stream := range []uint32{1, 3, 5} {
			c.request(stream, http.MethodPost, pb.Watch_Watch_FullMethodName, "", "content-type", "application/grpc", "user-agent", "grpc-c")
		}
		f := c.next()
		for f.Header().StreamID == 0 {
			f = c.next()
		}
		if h := f.Header(); h.Type != http2.FrameRSTStream || h.StreamID != 5 {
			t.Errorf("%v: %v", settings, f)
		}
	}
}

// packedWatch sends encoded responses. They say Created if the call has come through net/http, and knows its connection.
type packedWatch struct{ pb.UnimplementedWatchServer }

func (packedWatch) Watch(stream pb.Watch_WatchServer) error {
	ctx := stream.Context()
	frame, err := proto.Marshal(&pb.WatchResponse{Created: ctx.Value(http.ServerContextKey) != nil && connectionOf(ctx).host == "127.0.0.1"})
	event, eventErr := proto.Marshal(&pb.WatchResponse{Events: []*mvccpb.Event{{Kv: &mvccpb.KeyValue{Value: make([]byte, 100_000)}}}})
	for err = errors.Join(err, eventErr); err == nil; {
		err = stream.SendMsg(&packedResponse{frame: frame, events: []mem.SliceBuffer{event, event}})
	}
	return err
}

func TestUnfinishedUploadsOnASharedConnectionShareAdmissionsMemory(t *testing.T) {
	gate := newAdmission(admission.Config{MaxBytes: 4 << 20}, nothingHeld)
	_, addr := startServer(t, newBackend(t, router.Config{}), func(c *Config) { c.Admission = gate })
	held := func() int64 { _, n := gate.Stats(); return n }
	c := newHTTP2Client(t, addr)
	const uploads = 40
	ended := make(chan string, uploads)
	begun := append(binary.BigEndian.AppendUint32([]byte{0}, 1<<20+1), make([]byte, 1<<20)...)
	var bodies []*io.PipeWriter
	var sent sync.WaitGroup
	for range uploads {
		body, end := io.Pipe()
		bodies = append(bodies, end)
		sent.Go(func() { _, _ = end.Write(begun) }) // It fails if the call has ended, which is checked below.
		go func() {
			resp, err := c.try(t, http.MethodPost, pb.KV_Put_FullMethodName, "application/grpc", body)
			if err != nil {
				ended <- err.Error()
				return
			}
			resp.Body.Close()
			ended <- resp.Header.Get("Grpc-Message")
		}()
	}
	sent.Wait()
	if code := c.put(t, nil); code != "0" || held() == 0 || held() > 4<<20 {
		t.Errorf("a small put: status %q, while %d bytes are held", code, held())
	}
	if len(ended) > 0 {
		t.Error("an answer before the end of its upload, which HAProxy turns into a cancellation")
	}
	refused := 0
	for _, body := range bodies {
		body.Close()
	}
	for range uploads {
		if strings.Contains(deadline.Receive(t, ended), "too many requests") {
			refused++
		}
	}
	if unread := sharedConnWindow >> 20; refused < uploads-unread-8 {
		t.Errorf("%d uploads were refused", refused)
	}
	for ctx := deadline.Context(t); held() > 0; runtime.Gosched() {
		if ctx.Err() != nil {
			t.Fatalf("%d bytes are still held", held())
		}
	}
	for size, want := range map[int]string{1 << 20: "0", 3 << 19: "3", 8 << 20: "8"} {
		if code := c.put(t, make([]byte, size)); code != want {
			t.Errorf("a put of %d bytes: status %q, want %s", size, code, want)
		}
	}
}

// More uploads than the connection's window holds must not wait for each other.
func TestManyUploadsShareAConnection(t *testing.T) {
	_, addr := startServer(t, newBackend(t, router.Config{RequestTimeout: time.Minute}), func(c *Config) { c.RequestTimeout = time.Minute })
	kv, value := pb.NewKVClient(dial(t, addr, grpc.WithContextDialer(dialAsProxy))), make([]byte, 1<<20)
	var all sync.WaitGroup
	for range 3 * maxReceiving {
		all.Go(func() {
			if _, err := kv.Put(deadline.Context(t), &pb.PutRequest{Key: []byte("a"), Value: value}); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
}

func TestAStalledReaderLosesItsSharedConnection(t *testing.T) {
	responses := router.NewResponses(router.MinResponseBytes)
	b := newBackend(t, router.Config{Responses: responses, RequestTimeout: time.Minute})
	_, addr := startServer(t, b, func(c *Config) { c.RequestTimeout = 200 * time.Millisecond })
	kv := pb.NewKVClient(dial(t, addr))
	for i := range byte(5) {
		if _, err := kv.Put(t.Context(), &pb.PutRequest{Key: []byte{'k', i}, Value: make([]byte, 1<<20)}); err != nil {
			t.Fatal(err)
		}
	}
	c := newFrameClient(t, addr, haproxy) // It grants no window.
	c.request(1, http.MethodPost, pb.KV_Range_FullMethodName, "\x00\x00\x00\x00\x06\x0a\x01k\x12\x01l", "content-type", "application/grpc")
	c.await(1, ":status=200")
	share, err := responses.Hold(deadline.Context(t), responses.Limit())
	if err != nil {
		t.Fatal(err)
	}
	share.Release()
	if _, err := io.Copy(io.Discard, c.conn); errors.Is(err, net.ErrClosed) {
		t.Error("the connection is still there")
	}
}
