package crash

import (
	"errors"
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// partition is a fault in which a member is alive, serves clients, and does not reach the
// others (mute), or is not reached by them (deaf).
func partition(name string, hits func(*campaign) []*processes.Member, mute, deaf bool) fault {
	ways := func(do func(n *processes.Network, from, to int) error) func(*campaign, *processes.Member) error {
		return func(c *campaign, m *processes.Member) error {
			at := 0
			for c.cluster.Members[at] != m {
				at++
			}
			var errs []error
			for other := range c.cluster.Members {
				if other == at {
					continue
				}
				if mute {
					errs = append(errs, do(c.network, at, other))
				}
				if deaf {
					errs = append(errs, do(c.network, other, at))
				}
			}
			return errors.Join(errs...)
		}
	}
	return fault{name, hits, ways((*processes.Network).Cut), ways((*processes.Network).Heal)}
}

// cutLink is a fault in which the link from a member to the next one is cut. All members must serve
// while it lasts.
func cutLink(name string, hits func(*campaign) []*processes.Member, bothWays bool) fault {
	change := func(c *campaign, m *processes.Member, do func(from, to int) error) error {
		from := slices.Index(c.cluster.Members, m)
		to := (from + 1) % len(c.cluster.Members)
		if bothWays {
			return errors.Join(do(from, to), do(to, from))
		}
		return do(from, to)
	}
	begin := func(c *campaign, m *processes.Member) error {
		if err := change(c, m, c.network.Cut); err != nil {
			return err
		}
		c.served(name, c.cluster.Members)
		c.answers(500)
		return nil
	}
	return fault{name, hits, begin, func(c *campaign, m *processes.Member) error { return change(c, m, c.network.Heal) }}
}

var partitions = []fault{
	partition("the leader cut off", leader, true, true),
	partition("a mute leader", leader, true, false),
	partition("a deaf leader", leader, false, true),
	partition("a member cut off", anybody, true, true),
	partition("a mute member", anybody, true, false),
	partition("a deaf member", anybody, false, true),
	cutLink("a cut link of the leader", leader, true),
	cutLink("a link cut one way", anybody, false),
}

// TestClusterOverPartitions: three or five processes are one etcd while the ways between them are cut,
// both ways or one. Clients reach all of them all the time.
func TestClusterOverPartitions(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	t.Run("three nodes", func(t *testing.T) { runPartitions(t, 3, 4) })
	t.Run("five nodes", func(t *testing.T) { runPartitions(t, 5, 2) })
}

func runPartitions(t *testing.T, members int, times uint64) {
	network, err := processes.NewNetwork(members)
	if errors.Is(err, processes.ErrNoNetwork) {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(network.Close)
	runCampaign(t, processes.Options{Binary: compat.HawserBinary(t), Members: members, Network: network}, true, partitions, int(fromEnv(t, "HAWSER_CRASH_FAULTS", times)))
}
