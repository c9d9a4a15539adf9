package gateway

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

const (
	answerBytes    = 100_000
	maxHeaderBytes = 64 << 10
)

func newConfig(t testing.TB, patience time.Duration) *SplitConfig {
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		w.Header().Set("Echo", r.Header.Get("Echo"))
		_, _ = w.Write(make([]byte, answerBytes))
	})
	server := NewHTTPServer(&http.Server{Handler: handler, MaxHeaderBytes: maxHeaderBytes}, 100, time.Minute)
	t.Cleanup(server.Close)
	return &SplitConfig{HTTP: server, Ready: func() bool { return true }, MaxHeaderBytes: maxHeaderBytes, Patience: patience}
}

type listener struct {
	net.Listener
	cfg *SplitConfig
}

func (l listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return NewSplitConn(c, l.cfg), nil
}

// client speaks frames, and checks that the server keeps to the window of the connection.
type client struct {
	*http2.Framer
	t       testing.TB
	encoder *hpack.Encoder
	block   bytes.Buffer
	window  int
	// received are the bytes of each stream, and echoes the header that it got back.
	received map[uint32]int
	echoes   map[uint32]string
	ended    int
}

// connect starts servers that answer every request with answerBytes or a few more.
func connect(t *testing.T, patience time.Duration, table uint32) (*client, *grpc.Server) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	server := grpc.NewServer(grpc.ReadBufferSize(0), grpc.StaticStreamWindowSize(64<<10), grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		return stream.SendMsg(wrapperspb.Bytes(make([]byte, answerBytes)))
	}))
	t.Cleanup(server.Stop)
	cfg := newConfig(t, patience)
	go func() { _ = server.Serve(listener{l, cfg}) }() // until it is stopped
	conn, err := net.Dial("tcp", l.Addr().String())
	check(t, err)
	t.Cleanup(func() { conn.Close() })
	check(t, conn.SetDeadline(time.Now().Add(time.Minute)))
	c := &client{Framer: http2.NewFramer(conn, conn), t: t, window: defaultWindow, received: map[uint32]int{}, echoes: map[uint32]string{}}
	c.encoder = hpack.NewEncoder(&c.block)
	c.ReadMetaHeaders = hpack.NewDecoder(table, nil)
	_, err = io.WriteString(conn, http2.ClientPreface)
	check(t, err)
	check(t, c.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1 << 20}, http2.Setting{ID: http2.SettingHeaderTableSize, Val: table}))
	return c, server
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// request sends headers with padding and a priority, in two frames or more.
func (c *client) request(stream uint32, isGRPC, end bool, echo string) {
	contentType := map[bool]string{true: "application/grpc", false: "text/plain"}[isGRPC]
	for _, f := range [][2]string{{":method", "POST"}, {":scheme", "http"}, {":path", "/s/m"}, {":authority", "h"}, {"content-type", contentType}, {"echo", echo}} {
		check(c.t, c.encoder.WriteField(hpack.HeaderField{Name: f[0], Value: f[1]}))
	}
	check(c.t, c.WriteHeaders(http2.HeadersFrameParam{
		StreamID: stream, BlockFragment: c.block.Next(3), EndStream: end, PadLength: 7, Priority: http2.PriorityParam{Weight: 1},
	}))
	for c.block.Len() > 0 {
		fragment := c.block.Next(maxPayload)
		check(c.t, c.WriteContinuation(stream, c.block.Len() == 0, fragment))
	}
}

func (c *client) grant(bytes int) {
	c.window += bytes
	check(c.t, c.WriteWindowUpdate(0, uint32(bytes)))
}

func (c *client) read() (http2.Frame, error) {
	f, err := c.ReadFrame()
	switch f := f.(type) {
	case *http2.DataFrame:
		c.window -= int(f.Length)
		c.received[f.StreamID] += len(f.Data())
	case *http2.MetaHeadersFrame:
		for _, field := range f.Fields {
			if field.Name == "echo" {
				c.echoes[f.StreamID] = field.Value
			}
		}
	case *http2.PingFrame:
		if !f.IsAck() {
			err = c.WritePing(true, f.Data)
		}
	}
	if ending, ok := f.(interface{ StreamEnded() bool }); ok && err == nil && ending.StreamEnded() {
		c.ended++
	}
	if c.window < 0 {
		c.t.Fatalf("the server has exceeded the window by %d bytes", -c.window)
	}
	return f, err
}

// The client grants more only when nothing is left, so each server is led to use what the other has used.
func TestBothServersShareTheWindowAndTheHeaderTable(t *testing.T) {
	for seed, table := range []uint32{defaultTable, defaultTable, 100, 0} {
		r := rand.New(rand.NewPCG(uint64(seed), 0))
		c, _ := connect(t, time.Minute, table)
		echoes := map[uint32]string{}
		stream := uint32(1)
		for round := range 4 {
			for range 6 {
				isGRPC := round < seed%2 || r.IntN(2) == 0
				echo := strings.Repeat(fmt.Sprint(r.IntN(3)), []int{10, 10, 1000, 30_000}[r.IntN(4)])
				if !isGRPC {
					echoes[stream] = echo
				}
				c.request(stream, isGRPC, true, echo)
				stream += 2
			}
			for c.ended < int(stream/2) {
				_, err := c.read()
				check(t, err)
				if c.window == 0 {
					c.grant(1 + r.IntN(1<<r.IntN(18)))
				}
			}
		}
		for id := uint32(1); id < stream; id += 2 {
			if n := c.received[id]; n < answerBytes || n > answerBytes+9 || c.echoes[id] != echoes[id] {
				t.Errorf("seed %d, stream %d: %d bytes, and a header of %d, not %d", seed, id, n, len(c.echoes[id]), len(echoes[id]))
			}
		}
	}
}

// A client repeats the requests above the last stream of a GOAWAY, so those must be exactly the ones that are not served.
func TestGracefulStopCoversTheStreamsOfHTTP(t *testing.T) {
	c, server := connect(t, time.Minute, defaultTable)
	c.grant(1 << 20)
	c.request(1, true, true, "")
	c.request(3, false, false, "")
	stopped := make(chan struct{})
	for last := uint32(maxStreamID); last == maxStreamID; {
		f, err := c.read()
		check(t, err)
		if away, ok := f.(*http2.GoAwayFrame); ok {
			last = away.LastStreamID
			if last < 3 {
				t.Fatalf("the last stream is %d", last)
			}
		} else if f.Header().Type == http2.FrameHeaders && c.ended == 1 {
			go func() {
				server.GracefulStop()
				close(stopped)
			}()
		}
	}
	c.request(5, false, true, "")
	check(t, c.WriteData(3, true, []byte("the end of the request")))
	var err error
	for err == nil {
		_, err = c.read()
	}
	if !errors.Is(err, io.EOF) || c.received[3] != answerBytes || c.received[5] != 0 {
		t.Errorf("%v after %v", err, c.received)
	}
	<-stopped
}

// Proxies ping idle connections, and gRPC would end one at the fourth ping.
func TestASplitConnectionMayBePinged(t *testing.T) {
	c, _ := connect(t, time.Minute, defaultTable)
	c.request(1, false, false, "")
	for range 10 {
		check(t, c.WritePing(false, [8]byte{1}))
		for answered := false; !answered; {
			f, err := c.read()
			check(t, err)
			answered = f.Header().Type == http2.FramePing
		}
	}
}

func TestAClientThatGrantsNoWindowIsLeft(t *testing.T) {
	c, _ := connect(t, 10*time.Millisecond, defaultTable)
	c.request(1, false, true, "")
	c.request(3, true, true, "")
	for c.window > 0 {
		_, err := c.read()
		check(t, err)
	}
	// Each server has taken the whole window for its own, so one of them has a frame that waits.
	var err error
	for err == nil {
		_, err = c.read()
	}
	if !errors.Is(err, io.EOF) {
		t.Error(err)
	}
}

// recorded is a connection that reads from a script, and records what is written.
type recorded struct {
	net.Conn
	io.Reader
	writes [][]byte
}

func newRecorded(script []byte) *recorded {
	pipe, _ := net.Pipe()
	return &recorded{Conn: pipe, Reader: bytes.NewReader(script)}
}

func (r *recorded) Read(p []byte) (int, error) { return r.Reader.Read(p) }

func (r *recorded) Write(p []byte) (int, error) {
	r.writes = append(r.writes, bytes.Clone(p))
	return len(p), nil
}

// script returns the frames of some requests.
func script(t testing.TB, areGRPC ...bool) []byte {
	var out bytes.Buffer
	c := &client{Framer: http2.NewFramer(&out, nil), t: t}
	c.encoder = hpack.NewEncoder(&c.block)
	check(t, c.WriteSettings())
	c.grant(1 << 20)
	for i, isGRPC := range areGRPC {
		c.request(uint32(2*i+1), isGRPC, false, "echo")
		check(t, c.WriteData(uint32(2*i+1), true, make([]byte, 100*i)))
		check(t, c.WritePing(false, [8]byte{}))
	}
	return out.Bytes()
}

func TestAConnectionOfGRPCIsUnchanged(t *testing.T) {
	frames := script(t, true, true, true)
	sent := append([]byte(http2.ClientPreface), frames...)
	for _, piece := range []int{1, 7, 100, len(frames)} {
		socket := newRecorded(sent)
		c := NewSplitConn(socket, &SplitConfig{MaxHeaderBytes: maxHeaderBytes})
		if got, err := io.ReadAll(c); err != nil || !bytes.Equal(got, sent) {
			t.Errorf("read %d of %d bytes: %v", len(got), len(sent), err)
		}
		for rest := bytes.NewBuffer(frames); rest.Len() > 0; {
			_, err := c.Write(rest.Next(piece))
			check(t, err)
		}
		if !bytes.Equal(bytes.Join(socket.writes, nil), frames) || piece == len(frames) && len(socket.writes) != 1 {
			t.Errorf("pieces of %d bytes are changed in %d writes", piece, len(socket.writes))
		}
	}
}

func FuzzClientFrames(f *testing.F) {
	f.Add(script(f, true, false, true, false))
	f.Add(appendFrame(nil, http2.FrameHeaders, http2.FlagHeadersPadded|http2.FlagHeadersEndHeaders, 1, []byte{200}))
	cfg := newConfig(f, time.Minute)
	f.Fuzz(func(t *testing.T, frames []byte) {
		c := NewSplitConn(newRecorded(append([]byte(http2.ClientPreface), frames...)), cfg)
		c.BeginsWithHTTP(t.Context())
		got, _ := io.ReadAll(c)
		if forGRPC := got[len(http2.ClientPreface):]; wholeFrames(forGRPC) != len(forGRPC) {
			t.Errorf("gRPC gets a part of a frame: %x", forGRPC)
		}
	})
}
