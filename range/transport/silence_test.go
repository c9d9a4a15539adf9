package transport

import (
	"context"
	"fmt"
	"net"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/silence"
)

// Nothing here is sent twice, so it would be lost if gRPC's keepalive had to end the connection.
func TestNothingIsLostWithADroppedConnection(t *testing.T) {
	const frameBytes = 1 << 10
	appendOf := func(size int) func(*testing.T, *host, *host, func()) {
		return func(t *testing.T, a, b *host, drop func()) {
			for i := range 3 {
				a.Send(1, []*raftpb.Message{app(1, 2, uint64(i+1), make([]byte, size))})
				a.Flush()
				if until(t, "the append", func() bool { return b.count() == i+1 }); i == 0 {
					drop()
				}
			}
		}
	}
	snapshot := func(t *testing.T, a, _ *host, drop func()) {
		chunks := 0
		err := a.SendSnapshot(deadline.Context(t), 2, Urgency{}, func(dst []byte) ([]byte, bool, error) {
			if chunks++; chunks == 2 {
				drop()
			}
			return append(dst, make([]byte, 1<<20)...), chunks == 6, nil
		})
		if err != nil {
			t.Error(err)
		}
	}
	for kind, use := range map[string]func(*testing.T, *host, *host, func()){"frame": appendOf(1), "bulk": appendOf(2 * frameBytes), "snapshot": snapshot} {
		for _, direction := range silence.Directions {
			t.Run(fmt.Sprint(kind, " ", direction), func(t *testing.T) {
				t.Parallel()
				var box silence.Box
				t.Cleanup(box.Close)
				a, b := twoWithSink(t, func(c *Config) {
					c.targetFrameBytes, c.Network.ElectionTimeout = frameBytes, 300*time.Millisecond
					c.Network.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
						conn, err := new(net.Dialer).DialContext(ctx, network, address)
						if err != nil {
							return nil, err
						}
						return box.Wrap(conn), nil
					}
				}, &sink{})
				until(t, "the stream", func() bool { return a.up(2) })
				use(t, a, b, func() {
					for _, conn := range box.Conns() {
						if conn.Hello().CarriesSession() {
							conn.Drop(direction)
						}
					}
				})
			})
		}
	}
}
