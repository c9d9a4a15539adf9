package processes_test

import (
	"errors"
	"net"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/support/delay"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestPeerDelay(t *testing.T) {
	const roundTrip = 50 * time.Millisecond
	t.Setenv(delay.Variable, roundTrip.String())
	run := func(t *testing.T, network *processes.Network) *processes.Member {
		c := processes.Run(t, processes.Options{Binary: etcdtools.Server.Path(t), Dir: testcluster.Dir(t), Members: 2, Network: network})
		for _, m := range c.Members {
			client := c.Client(t, m)
			get(t, client, "k") // connects
			began := time.Now()
			if put(t, client, "k", "v"); time.Since(began) < roundTrip {
				t.Errorf("%s replicated a put in %v", m.Name, time.Since(began))
			}
		}
		return c.Members[0]
	}
	t.Run("loopback", func(t *testing.T) {
		m := run(t, nil)
		m.Kill()
		if conn, err := net.Dial("tcp", m.Peer); err == nil {
			_ = conn.Close()
			t.Error("the peer port of a killed member accepts connections")
		}
		if err := m.Start(); err != nil {
			t.Fatal(err)
		}
	})
	t.Run("namespaces", func(t *testing.T) {
		network, err := processes.NewNetwork(2)
		if errors.Is(err, processes.ErrNoNetwork) {
			t.Skip(err)
		} else if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(network.Close)
		run(t, network)
	})
}
