package proxy

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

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
		// gRPC closes its side at most a second after its last call.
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
