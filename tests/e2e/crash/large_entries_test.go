package crash

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// fullSize selects Raft entries of more than 100 MB instead of a few.
var fullSize = os.Getenv("HAWSER_FULL_SIZE") != ""

// largeEntries is a cluster of three processes to which a test writes one very large revision.
type largeEntries struct {
	*testing.T
	*processes.Cluster
	clients []*clientv3.Client // one for each member
}

func startLargeEntries(t *testing.T, binary string, splits ...string) *largeEntries {
	options := processes.Options{Binary: binary, Dir: testcluster.Dir(t), Flags: []string{"--enable-pprof"}}
	c := &largeEntries{T: t, Cluster: processes.Run(t, options)}
	for _, m := range c.Members {
		c.clients = append(c.clients, c.Client(t, m))
	}
	for _, key := range splits {
		request := &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: []byte(key)}}
		c.retry("split", func(ctx context.Context) error {
			_, err := adminpb.NewAdminClient(c.clients[0].ActiveConnection()).SplitRange(ctx, request)
			return err
		})
	}
	return c
}

// retry repeats a step that a busy machine may have interrupted with an election.
func (c *largeEntries) retry(what string, step func(context.Context) error) {
	c.Helper()
	var err error
	testcluster.Wait(c, func() string { return fmt.Sprint(what, ": ", err) }, func() bool {
		ctx, cancel := context.WithTimeout(c.Context(), 30*time.Second)
		defer cancel()
		err = step(ctx)
		return err == nil
	})
}

func (c *largeEntries) txn(ops ...clientv3.Op) {
	c.Helper()
	c.retry("write", func(ctx context.Context) error {
		_, err := c.clients[0].Txn(ctx).Then(ops...).Commit()
		return err
	})
}

// term is the Raft term of the meta group.
func (c *largeEntries) term() (term uint64) {
	c.Helper()
	c.retry("status", func(ctx context.Context) error {
		status, err := pb.NewMaintenanceClient(c.clients[0].ActiveConnection()).Status(ctx, &pb.StatusRequest{})
		term = status.GetRaftTerm()
		return err
	})
	return term
}

// awaitCount waits until every member counts so many keys, all with the same hash.
func (c *largeEntries) awaitCount(want int64) {
	c.Helper()
	c.retry("the members agree", func(ctx context.Context) error {
		hashes := map[uint32]bool{}
		for i, client := range c.clients {
			got, err := client.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithCountOnly())
			if err != nil {
				return err
			}
			if got.Count != want {
				return fmt.Errorf("member %d has %d keys, want %d", i+1, got.Count, want)
			}
			hash, err := pb.NewMaintenanceClient(client.ActiveConnection()).HashKV(ctx, &pb.HashKVRequest{})
			if err != nil {
				return err
			}
			hashes[hash.Hash] = true
		}
		if len(hashes) > 1 {
			return fmt.Errorf("the hashes differ: %v", hashes)
		}
		return nil
	})
}

// startExpiry attaches long keys to a lease and stops renewing it. An unleased key follows each
// run of so many. await waits until only the unleased keys are left.
func (c *largeEntries) startExpiry(run int) (await func()) {
	keys := 2000
	if fullSize {
		keys = 110_000
	}
	var lease *clientv3.LeaseGrantResponse
	c.retry("grant", func(ctx context.Context) (err error) {
		ttl := int64(3)
		if fullSize {
			ttl = 15
		}
		lease, err = c.clients[0].Grant(ctx, ttl)
		return err
	})
	renewing, stop := context.WithCancel(c.Context())
	defer stop()
	if _, err := c.clients[0].KeepAlive(renewing, lease.ID); err != nil {
		c.Fatal(err)
	}
	var ops []clientv3.Op
	var unleased int64
	for i := 1; i <= keys; i++ {
		key := fmt.Sprintf("k%07d%s", i, strings.Repeat("x", 992))
		ops = append(ops, clientv3.OpPut(key, "", clientv3.WithLease(lease.ID)))
		if i%run == 0 {
			ops = append(ops, clientv3.OpPut(key+"unleased", ""))
			unleased++
		}
		if i%125 == 0 {
			c.txn(ops...)
			ops = nil
		}
	}
	ctx, cancel := context.WithTimeout(c.Context(), 10*time.Minute)
	c.Cleanup(cancel)
	deleted := c.clients[0].Watch(ctx, "k0000001", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	<-deleted // the watch exists
	return func() {
		c.Helper()
		if resp := <-deleted; len(resp.Events) == 0 {
			c.Fatalf("the lease did not expire: %v", errors.Join(resp.Err(), ctx.Err()))
		}
		c.awaitCount(unleased)
	}
}

// noStreamBroke fails the test if a member dropped Raft messages or ended a stream for their size.
func (c *largeEntries) noStreamBroke() {
	for _, m := range c.Members {
		for _, text := range []string{"takes less than it is sent", "a frame of", "did not reach a peer"} {
			if strings.Contains(m.Log(1<<20), text) {
				c.Errorf("%s logged %q", m.Name, text)
			}
		}
	}
}

// logPeaks logs each member's peak memory, from which docs/reference/sizing.md has its figure for large writes.
func (c *largeEntries) logPeaks() {
	for _, m := range c.Members {
		if usage, err := m.Usage(); err != nil {
			c.Logf("%s: unknown peak memory: %v", m.Name, err)
		} else {
			c.Logf("%s: VmHWM %d MiB", m.Name, usage.PeakBytes>>20)
		}
	}
}

// logBacklog logs what can delay a write: each member's goroutines, its write pressure, and its
// replicas of the first so many ranges.
func (c *largeEntries) logBacklog(ranges int) {
	for _, m := range c.Members {
		_, stacks, err := m.Get(within(c.T), "/debug/pprof/goroutine?debug=1")
		c.Log(m.Name, stacks, err)
	}
	gauges := regexp.MustCompile(`(?m)^hawser_engine_(write_pressure|memtable).*`)
	for i, m := range c.Members {
		_, metrics, err := m.Get(within(c.T), "/metrics")
		c.Log(m.Name, gauges.FindAllString(metrics, -1), err)
		admin := adminpb.NewAdminClient(c.clients[i].ActiveConnection())
		for id := uint64(1); id <= uint64(ranges); id++ {
			described, err := admin.DescribeRange(within(c.T), &adminpb.DescribeRangeRequest{RangeId: id})
			c.Log(m.Name, "range", id, described.GetRaft(), err)
		}
	}
}

// Runs of 500 long keys are deleted as spans, so the Raft entry is small.
func TestLeaseWithManyLongKeysExpires(t *testing.T) { expireLongKeys(t, 500) }

// Runs of 125 are too short for spans, so the Raft entry names every key.
func TestScatteredLeaseWithManyLongKeysExpires(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	expireLongKeys(t, 125)
}

func expireLongKeys(t *testing.T, run int) {
	c := startLargeEntries(t, compat.HawserBinary(t))
	awaitExpiry := c.startExpiry(run)
	term := c.term()
	awaitExpiry()
	c.noStreamBroke()
	t.Logf("the sequencer's term went from %d to %d", term, c.term())
}

// A small request can have large effects: ignore_value copies each value.
func TestTransactionWithLargeEffectsReplicates(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	puts := 6
	if fullSize {
		puts = 100
	}
	value := string(testcluster.Incompressible(1 << 20))
	for name, splits := range map[string][]string{"one range": nil, "three ranges": {"k002", "k004"}} {
		t.Run(name, func(t *testing.T) {
			c := startLargeEntries(t, compat.HawserBinary(t), splits...)
			var ops []clientv3.Op
			for i := range puts {
				key := fmt.Sprintf("k%03d", i)
				c.txn(clientv3.OpPut(key, value))
				ops = append(ops, clientv3.OpPut(key, "", clientv3.WithIgnoreValue(), clientv3.WithPrevKV()))
			}
			term := c.term()
			// Each member coordinates once, so the effects cross every kind of link.
			for i, client := range c.clients {
				resp, err := client.Txn(within(t)).Then(ops...).Commit()
				if err != nil {
					c.logBacklog(len(splits) + 1)
					t.Fatalf("through member %d: %v", i+1, err)
				}
				for _, r := range resp.Responses {
					if prev := r.GetResponsePut().PrevKv; !bytes.Equal(prev.Value, []byte(value)) {
						t.Fatalf("through member %d: %s had %d bytes", i+1, prev.Key, len(prev.Value))
					}
				}
				next := c.clients[(i+1)%len(c.clients)]
				events := <-next.Watch(within(t), "k", clientv3.WithPrefix(), clientv3.WithRev(resp.Header.Revision))
				if len(events.Events) != puts {
					t.Fatalf("a watcher got %d events, want %d: %v", len(events.Events), puts, events.Err())
				}
			}
			c.awaitCount(int64(puts))
			c.logPeaks()
			c.noStreamBroke()
			t.Logf("the sequencer's term went from %d to %d", term, c.term())
		})
	}
}

// Without previous values in the response, the range's leader evaluates the transaction itself.
func TestLargeEffectsOnALeaderCauseNoElection(t *testing.T) {
	if !fullSize {
		t.Skip("needs HAWSER_FULL_SIZE")
	}
	for name, value := range map[string]string{"compressible": strings.Repeat("v", 1<<20), "incompressible": string(testcluster.Incompressible(1 << 20))} {
		t.Run(name, func(t *testing.T) {
			c := startLargeEntries(t, compat.HawserBinary(t))
			var ops []clientv3.Op
			for i := range 100 {
				key := fmt.Sprintf("k%03d", i)
				c.txn(clientv3.OpPut(key, value))
				ops = append(ops, clientv3.OpPut(key, "", clientv3.WithIgnoreValue()))
			}
			rangeTerm := func() (term uint64) {
				c.retry("describe", func(ctx context.Context) error {
					described, err := adminpb.NewAdminClient(c.clients[0].ActiveConnection()).DescribeRange(ctx, &adminpb.DescribeRangeRequest{RangeId: 1})
					term = described.GetRaft().GetTerm()
					return err
				})
				return term
			}
			before := rangeTerm()
			for i, client := range c.clients {
				if _, err := client.Txn(within(t)).Then(ops...).Commit(); err != nil {
					t.Fatalf("through member %d: %v", i+1, err)
				}
			}
			c.awaitCount(100)
			c.logPeaks()
			if after := rangeTerm(); after != before || before == 0 {
				t.Errorf("the range's term went from %d to %d", before, after)
			}
		})
	}
}
