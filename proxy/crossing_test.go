package proxy

import (
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/tests/support/deadline"
)

// awaitGoAway returns the last stream that the server will answer.
func (c *frameClient) awaitGoAway() uint32 {
	c.t.Helper()
	for {
		if f, ok := c.next().(*http2.GoAwayFrame); ok {
			return f.LastStreamID
		}
	}
}

// To the server, a request that is sent after its GOAWAY was read is one that has crossed it.
func TestAStopAnswersTheRequestsThatCrossItsGoAway(t *testing.T) {
	for name, tc := range map[string]struct {
		settings []http2.Setting
		begin    func(*frameClient)
	}{
		"a used connection":         {haproxy, func(c *frameClient) { c.call(1, "") }},
		"an unused connection":      {haproxy, (*frameClient).shakeHands},
		"a client of unknown kind":  {node, (*frameClient).shakeHands},
		"an unused library's":       {grpcC, (*frameClient).shakeHands},
		"after a ping of that kind": {node, (*frameClient).ping},
	} {
		t.Run(name, func(t *testing.T) {
			s, addr := startServer(t, newBackend(t, router.Config{}))
			c := newFrameClient(t, addr, tc.settings)
			tc.begin(c)
			drained := make(chan error, 1)
			go func() { drained <- s.Drain(deadline.Context(t)) }()
			if last := c.awaitGoAway(); last < 5 {
				t.Fatalf("the first GOAWAY refuses the streams after %d", last)
			}
			c.call(3, "")
			c.request(5, http.MethodPost, "/v3/kv/put", `{"key":"YQ=="}`)
			c.await(5, "revision")
			// A client that stays is told which of its requests were taken.
			if last := c.awaitGoAway(); last != 5 {
				t.Errorf("the second GOAWAY names stream %d", last)
			}
			c.conn.Close()
			if err := deadline.Receive(t, drained); err != nil {
				t.Error(err)
			}
		})
	}
}

// stoppingConn begins a stop within the server's first write, which returns once the stop has reached the connection.
type stoppingConn struct {
	net.Conn
	stop    func()
	reached chan struct{}
}

func (c *stoppingConn) Write(p []byte) (int, error) {
	c.stop()
	<-c.reached
	return len(p), nil
}

func (c *stoppingConn) Close() error {
	close(c.reached)
	return c.Conn.Close()
}

func (c *stoppingConn) SetWriteDeadline(time.Time) error {
	close(c.reached)
	return nil
}

// The client may read the greeting, and send a request, before the server's write returns.
func TestAStopDuringTheGreetingKeepsTheConnection(t *testing.T) {
	s, _ := startServer(t, newBackend(t, router.Config{}))
	client, server := net.Pipe()
	defer client.Close()
	go func() {
		_, _ = io.WriteString(client, http2.ClientPreface)
		_ = http2.NewFramer(client, nil).WriteSettings(grpcC...)
	}()
	_, kind, err := s.sniff(&stoppingConn{Conn: server, stop: s.beginDrain, reached: make(chan struct{})})
	if err != nil || kind != sharedHTTP2 {
		t.Errorf("protocol %d, error %v", kind, err)
	}
}
