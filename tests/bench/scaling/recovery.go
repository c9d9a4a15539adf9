package scaling

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// This file measures how a store of Sizes.MB gets over the loss of a member.

// The figures of Repair and LaggingQuorum.
const (
	RepairTime                = "Rebuilding a lost member"
	ShortWritten, ShortOthers = "Short absence: written keys", "Short absence: other keys"
	LongWritten, LongOthers   = "Long absence: written keys", "Long absence: other keys"
)

// hotNamespaces are those of firstKeys.
const hotNamespaces = 10

// firstKeys lie in the first hundredth of a store.
func firstKeys(i int) []byte {
	return fmt.Appendf(harness.Namespace(i%hotNamespaces), "hot-%04d", i%1000)
}

// miss writes some MiB that do not compress, at no more than 10 MiB a second.
func miss(ctx context.Context, conns harness.Pool, mib int, key func(int) []byte) error {
	const valueBytes, perSecond = 128 << 10, 80
	began := time.Now()
	return harness.Each(ctx, 8, mib<<20/valueBytes, func(ctx context.Context, client, i int) error {
		due := began.Add(time.Duration(i) * time.Second / perSecond)
		return errors.Join(harness.Pause(ctx, time.Until(due)), putPatiently(ctx, conns.Conn(client), key(i), harness.Value(valueBytes)))
	})
}

// probes returns keys that are spread over some namespaces.
func probes(first, end int) (keys [][]byte) {
	for i := first; i < end; i += max((end-first)/40, 1) {
		keys = append(keys, append(harness.Namespace(i), "probe"...))
	}
	return keys
}

// pauses puts all keys at once, and returns how long each took.
func pauses(ctx context.Context, conn *grpc.ClientConn, keys [][]byte) ([]time.Duration, error) {
	began, took := time.Now(), make([]time.Duration, len(keys))
	return took, harness.Together(ctx, len(keys), func(ctx context.Context, i int) error {
		err := putPatiently(ctx, conn, keys[i], nil)
		took[i] = time.Since(began)
		return err
	})
}

// withRestingStore calls measure for a new store of some members.
func withRestingStore(ctx context.Context, r *harness.Run, members int, measure func(*harness.Cluster) error) error {
	return r.Alone(ctx, []harness.Spec{threeReplicas(members)}, func(c *harness.Cluster) error {
		if err := fillAndRest(ctx, c, r.MB); err != nil {
			return err
		}
		return measure(c)
	})
}

// setRepairAfter changes that setting.
func setRepairAfter(ctx context.Context, c *harness.Cluster, d time.Duration) error {
	settings := &adminpb.ClusterSettings{RepairAfterMs: new(uint64(d.Milliseconds()))}
	_, err := c.Admin().SetSettings(ctx, &adminpb.SetSettingsRequest{Settings: settings})
	return err
}

// Repair kills one of nine members, and measures from the end of repair-after until each range has three voters without it.
// To know that moment, it lowers the setting when five sixths of it have passed, which is Sizes.Settle.
func Repair(ctx context.Context, r *harness.Run) error {
	return withRestingStore(ctx, r, 9, func(c *harness.Cluster) error {
		before, err := c.Admin().ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
		if err != nil {
			return err
		}
		lost := before.Nodes[slices.IndexFunc(before.Nodes, func(n *adminpb.NodeStatus) bool {
			return n.Name != c.Members[0].Name && !slices.Contains(before.MetaVoters, n.NodeId)
		})]
		if err := setRepairAfter(ctx, c, r.Settle*6/5); err != nil {
			return err
		}
		memberNamed(c, lost.Name).Kill()
		if err := harness.Pause(ctx, r.Settle); err != nil {
			return err
		}
		began := time.Now()
		if err := setRepairAfter(ctx, c, time.Second); err != nil {
			return err
		}
		receivers := map[uint64]bool{}
		err = harness.Retry(ctx, 100*time.Millisecond, func() error {
			list, err := c.Admin().ListRanges(ctx, &adminpb.ListRangesRequest{})
			for _, x := range list.GetRanges() {
				if incoming, old := x.Desc.Move(); old.GetNodeId() == lost.NodeId {
					receivers[incoming.NodeId] = true
				}
				if x.Desc.HasVoterOn(lost.NodeId) {
					err = fmt.Errorf("range %d is not repaired", x.Desc.RangeId)
				}
			}
			return err
		})
		harness.Say("%s held %d MiB, which went to %d members.", lost.Name, lost.GetBytes()>>20, len(receivers))
		r.Compare(c.Name, RepairTime, time.Since(began).Seconds(), harness.Seconds)
		return err
	})
}

func memberNamed(c *harness.Cluster, name string) *processes.Member {
	return c.Members[slices.IndexFunc(c.Members, func(m *processes.Member) bool { return m.Name == name })]
}

// LaggingQuorum returns a section in which a member misses writes to the first keys: a twentieth of the store, and then a quarter.
// Another holder of those keys is killed as it returns. The figures are the longest pauses of puts, to those keys and to all others.
func LaggingQuorum(members int) func(context.Context, *harness.Run) error {
	return func(ctx context.Context, r *harness.Run) error {
		return withRestingStore(ctx, r, members, func(c *harness.Cluster) error {
			if err := lagOnce(ctx, r, c, r.MB/20, ShortWritten, ShortOthers); err != nil {
				return err
			}
			if _, err := awaitRest(ctx, c); err != nil {
				return err
			}
			return lagOnce(ctx, r, c, r.MB/4, LongWritten, LongOthers)
		})
	}
}

func lagOnce(ctx context.Context, r *harness.Run, c *harness.Cluster, missedMiB int, written, others string) error {
	list, err := c.Admin().ListRanges(ctx, &adminpb.ListRangesRequest{})
	if err != nil {
		return err
	}
	first := slices.IndexFunc(list.Ranges, func(x *adminpb.RangeInfo) bool { return x.Desc.Span().Contains(firstKeys(0)) })
	var holders []*processes.Member
	for _, replica := range list.Ranges[first].Desc.Replicas {
		holders = append(holders, memberNamed(c, list.Nodes[replica.NodeId]))
	}
	rand.Shuffle(len(holders), func(i, j int) { holders[i], holders[j] = holders[j], holders[i] })
	absent, killed, conn := holders[0], holders[1], c.Conns[slices.Index(c.Members, holders[2])]
	if err := absent.Terminate(ctx); err != nil {
		return err
	}
	if err := miss(ctx, harness.Pool{conn}, missedMiB, firstKeys); err != nil {
		return err
	}
	killed.Kill()
	if err := absent.Start(); err != nil {
		return err
	}
	// The keys next to the written ones may share their range, with any build.
	took, err := pauses(ctx, conn, slices.Concat(probes(0, hotNamespaces), probes(harness.Namespaces/10, harness.Namespaces)))
	if err != nil {
		return err
	}
	harness.Say("After %d MiB, the pauses in key order: %v", missedMiB, took)
	r.Compare(c.Name, written, slices.Max(took[:hotNamespaces]).Seconds(), harness.Seconds)
	r.Compare(c.Name, others, slices.Max(took[hotNamespaces:]).Seconds(), harness.Seconds)
	_, err = c.Restart(ctx, killed)
	return err
}
