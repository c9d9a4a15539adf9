package proxy

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/tests/support/deadline"
)

// The first SETTINGS of some clients. Node's are empty, like those of grpc-go.
var (
	noPush  = http2.Setting{ID: http2.SettingEnablePush}
	haproxy = []http2.Setting{noPush, {ID: http2.SettingMaxConcurrentStreams, Val: 100}}
	curl    = []http2.Setting{{ID: http2.SettingMaxConcurrentStreams, Val: 100}, {ID: http2.SettingInitialWindowSize, Val: 32 << 20}, noPush}
	grpcC   = []http2.Setting{noPush, {ID: http2.SettingMaxConcurrentStreams}, {ID: 0xfe03, Val: 1}}
	node    []http2.Setting
)

// frameClient speaks HTTP/2 frame by frame. Like nghttp2, it fails at an acknowledgement that it does not expect.
type frameClient struct {
	*http2.Framer
	t    *testing.T
	conn net.Conn
	// server has the server's settings, and granted is what it has added to the connection's window.
	server                       map[http2.SettingID]uint32
	granted                      uint32
	pendingSettings, pendingPing int
}

func newFrameClient(t *testing.T, addr string, settings []http2.Setting) *frameClient {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	c := &frameClient{Framer: http2.NewFramer(conn, conn), t: t, conn: conn, server: map[http2.SettingID]uint32{}}
	c.check(err)
	t.Cleanup(func() { conn.Close() })
	context.AfterFunc(deadline.Context(t), func() { conn.Close() })
	c.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	_, err = io.WriteString(conn, http2.ClientPreface)
	c.check(err)
	c.set(settings...)
	return c
}

func (c *frameClient) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *frameClient) set(settings ...http2.Setting) {
	c.pendingSettings++
	c.check(c.WriteSettings(settings...))
}

// ping returns when the server has answered.
func (c *frameClient) ping() {
	c.check(c.WritePing(false, [8]byte{1}))
	for c.pendingPing++; c.pendingPing > 0; {
		c.next()
	}
}

// shakeHands waits for the server's settings, and for the acknowledgement of the client's.
func (c *frameClient) shakeHands() {
	for c.pendingSettings > 0 {
		c.next()
	}
}

// request sends a whole request. more are names and values of headers.
func (c *frameClient) request(stream uint32, method, path, body string, more ...string) {
	var block bytes.Buffer
	fields := append([]string{":method", method, ":scheme", "http", ":authority", "localhost", ":path", path}, more...)
	for e := hpack.NewEncoder(&block); len(fields) > 0; fields = fields[2:] {
		c.check(e.WriteField(hpack.HeaderField{Name: fields[0], Value: fields[1], Sensitive: true}))
	}
	c.check(c.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: block.Bytes(), EndHeaders: true, EndStream: body == ""}))
	if body != "" {
		c.check(c.WriteData(stream, true, []byte(body)))
	}
}

func (c *frameClient) next() http2.Frame {
	c.t.Helper()
	frame, err := c.ReadFrame()
	c.check(err)
	switch f := frame.(type) {
	case *http2.SettingsFrame:
		if f.IsAck() {
			c.pendingSettings--
			break
		}
		c.check(f.ForeachSetting(func(s http2.Setting) error { c.server[s.ID] = s.Val; return nil }))
		c.check(c.WriteSettingsAck())
	case *http2.PingFrame:
		if f.IsAck() {
			c.pendingPing--
		}
	case *http2.WindowUpdateFrame:
		if f.StreamID == 0 {
			c.granted += f.Increment
		}
	case *http2.GoAwayFrame:
		if f.ErrCode != http2.ErrCodeNo {
			c.t.Fatalf("GOAWAY %v", f.ErrCode)
		}
	}
	if c.pendingSettings < 0 || c.pendingPing < 0 {
		c.t.Fatalf("an acknowledgement too many: %v", frame)
	}
	return frame
}

// await reads until a frame of a stream has the text in its data, or as name=value of a header.
func (c *frameClient) await(stream uint32, text string) {
	c.t.Helper()
	for {
		frame, got := c.next(), ""
		switch f := frame.(type) {
		case *http2.DataFrame:
			got = string(f.Data())
		case *http2.MetaHeadersFrame:
			for _, field := range f.Fields {
				got += field.Name + "=" + field.Value + " "
			}
		}
		if h := frame.Header(); h.StreamID != stream {
			continue
		} else if strings.Contains(got, text) {
			return
		} else if h.Flags.Has(http2.FlagDataEndStream) || h.Type == http2.FrameRSTStream {
			c.t.Fatalf("stream %d has ended with %q, want %q", stream, got, text)
		}
	}
}

// call makes a call of gRPC that succeeds.
func (c *frameClient) call(stream uint32, userAgent string) {
	c.t.Helper()
	c.request(stream, http.MethodPost, pb.Cluster_MemberList_FullMethodName, "\x00\x00\x00\x00\x00", "content-type", "application/grpc", "user-agent", userAgent)
	c.await(stream, "grpc-status=0")
}

func (c *frameClient) getVersion(stream uint32) {
	c.t.Helper()
	c.request(stream, http.MethodGet, "/version", "")
	c.await(stream, "etcdserver")
}

func TestJSONUploadsGetALargeWindow(t *testing.T) {
	_, addr := startServer(t, newBackend(t, router.Config{}))
	for _, settings := range [][]http2.Setting{curl, node} {
		c := newFrameClient(t, addr, settings)
		c.getVersion(1)
		if window := c.server[http2.SettingInitialWindowSize]; window < 1<<20 || c.granted < 8<<20 {
			t.Errorf("%v: windows of %d bytes for a request, and %d for the connection", settings, window, c.granted)
		}
	}
}

// net/http answers such a request with a GOAWAY that lets the others end.
func TestARequestForAnAsteriskEndsNoOtherStream(t *testing.T) {
	b := newBackend(t, router.Config{})
	w := lateWatch{answer: make(chan struct{})}
	_, addr := startWithWatch(t, b, w)
	c := newFrameClient(t, addr, haproxy)
	c.request(1, http.MethodPost, pb.Watch_Watch_FullMethodName, "", "content-type", "application/grpc")
	c.request(3, http.MethodPost, "/v3/watch", `{"create_request":{}}`)
	c.request(5, http.MethodGet, "*", "")
	c.await(5, ":status=400")
	c.ping()
	close(w.answer)
	for answered := map[uint32]bool{}; !answered[1] || !answered[3]; {
		if f, ok := c.next().(*http2.DataFrame); ok && bytes.Contains(f.Data(), []byte("late")) {
			answered[f.StreamID] = true
		}
	}
}

// lateWatch sends each stream one response when it is told to.
type lateWatch struct {
	pb.UnimplementedWatchServer
	answer chan struct{}
}

func (w lateWatch) Watch(stream pb.Watch_WatchServer) error {
	select {
	case <-w.answer:
	case <-stream.Context().Done():
	}
	return stream.Send(&pb.WatchResponse{CancelReason: "late"})
}

func TestDataKeepsToTheOldWindowUntilANewOneIsAcknowledged(t *testing.T) {
	const window, size = 65535, 1 << 20
	_, addr := startServer(t, newBackend(t, router.Config{}), func(c *Config) {
		c.Debug = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(make([]byte, size)) })
	})
	for range 60 {
		c := newFrameClient(t, addr, node)
		c.check(c.WriteWindowUpdate(0, size))
		c.request(1, http.MethodGet, "/debug/large", "")
		for got := 0; got < size; {
			f, ok := c.next().(*http2.DataFrame)
			if !ok {
				continue
			}
			if got += len(f.Data()); got == window {
				c.set(http2.Setting{ID: http2.SettingInitialWindowSize, Val: size})
			} else if got > window && c.pendingSettings > 0 {
				t.Fatalf("%d bytes before the acknowledgement", got)
			}
		}
		c.conn.Close()
	}
}

func TestAServerThatIsNotReadySendsSettingsToAProbe(t *testing.T) {
	_, addr := startServer(t, newBackend(t, router.Config{}), func(c *Config) { c.Ready, c.HeaderTimeout = make(chan struct{}), time.Hour })
	c := newFrameClient(t, addr, haproxy)
	c.shakeHands()
	c.getVersion(1)
	newFrameClient(t, addr, node).getVersion(1)
}

// A client of gRPC takes settings as the sign that it may send calls to this endpoint.
func TestAServerThatIsNotReadySendsNothingToAGRPCClient(t *testing.T) {
	_, addr := startServer(t, newBackend(t, router.Config{}), func(c *Config) { c.Ready, c.HeaderTimeout = make(chan struct{}), 50*time.Millisecond })
	for _, settings := range [][]http2.Setting{nil, grpcC} {
		if f, err := newFrameClient(t, addr, settings).ReadFrame(); err == nil {
			t.Errorf("%v: %v", settings, f)
		}
	}
}

func TestIdleConnectionsDoNotDelayAStop(t *testing.T) {
	s, addr := startServer(t, newBackend(t, router.Config{}), func(c *Config) { c.HeaderTimeout = time.Hour })
	silent, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	used, unused := newFrameClient(t, addr, curl), newFrameClient(t, addr, node)
	used.getVersion(1)
	unused.shakeHands()
	if err := s.Drain(deadline.Context(t)); err != nil {
		t.Fatal(err)
	}
	// An idle client does not read, so a server that asks it something waits in vain.
	for _, c := range []*frameClient{used, unused} {
		told := false
		for f, err := c.ReadFrame(); err == nil; f, err = c.ReadFrame() {
			told = told || f.Header().Type == http2.FrameGoAway
			if f.Header().Type == http2.FramePing {
				t.Error("the stop has waited for the answer to a ping")
			}
		}
		if !told {
			t.Error("closed without GOAWAY")
		}
	}
}

func TestOnlyGRPCLibrariesGetGRPCsOwnServer(t *testing.T) {
	_, addr := startServer(t, newBackend(t, router.Config{}), func(c *Config) { c.MaxConcurrentStreams = 77 })
	call := func(userAgent string) func(*frameClient) { return func(c *frameClient) { c.call(1, userAgent) } }
	for _, tc := range []struct {
		name     string
		settings []http2.Setting
		begin    func(*frameClient)
		own      bool
	}{
		{"grpc-go", nil, call("etcdctl grpc-go/1.86.0"), true},
		{"grpc-go with options", []http2.Setting{{ID: http2.SettingInitialWindowSize, Val: 1 << 20}, {ID: http2.SettingMaxHeaderListSize, Val: 1 << 20}}, call("grpc-go/1.86.0"), true},
		{"grpc-go after a ping", nil, func(c *frameClient) { c.ping(); c.call(1, "grpc-go/1.86.0") }, true},
		{"Python", grpcC, call("grpc-python/1.51.1 grpc-c/29.0.0"), true},
		{"Python with new settings", grpcC, func(c *frameClient) { c.set(); c.shakeHands(); c.call(1, "grpc-c/29.0.0") }, true},
		{"grpc-go through HAProxy", haproxy, call("grpc-go/1.86.0"), false},
		{"Node with a call", node, call(""), false},
		{"Node with a request", node, func(c *frameClient) { c.getVersion(1) }, false},
		{"Node after a ping", node, func(c *frameClient) { c.ping(); c.getVersion(1) }, false},
		{"Node with new settings", node, func(c *frameClient) { c.set(); c.shakeHands(); c.getVersion(1) }, false},
		{"a browser that takes no pushes", grpcC[:2], func(c *frameClient) { c.getVersion(1) }, false},
	} {
		for _, waits := range []bool{false, true} {
			if !waits && strings.Contains(tc.name, "new settings") {
				continue // net/http acknowledges settings that arrive together only once.
			}
			t.Run(tc.name, func(t *testing.T) {
				c := newFrameClient(t, addr, tc.settings)
				if waits {
					c.shakeHands()
				}
				tc.begin(c)
				c.call(3, "")
				c.request(5, http.MethodGet, "/version", "")
				c.await(5, map[bool]string{true: ":status=415", false: "etcdserver"}[tc.own])
				if limit := c.server[http2.SettingMaxConcurrentStreams]; limit != 77 || c.pendingSettings != 0 {
					t.Errorf("a limit of %d streams, and %d settings are not acknowledged", limit, c.pendingSettings)
				}
			})
		}
	}
}

func TestAClientThatAnswersNoPingIsDropped(t *testing.T) {
	_, addr := startServer(t, newBackend(t, router.Config{}), func(c *Config) {
		c.KeepaliveInterval, c.KeepaliveTimeout = 50*time.Millisecond, 50*time.Millisecond
	})
	for _, settings := range [][]http2.Setting{haproxy, node} {
		c := newFrameClient(t, addr, settings)
		for c.next().Header().Type != http2.FramePing {
		}
		if _, err := io.Copy(io.Discard, c.conn); err != nil {
			t.Errorf("%v: %v", settings, err)
		}
	}
}
