package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// lagKind is a failover after which the quorum needs a member that was down while the data was written.
type lagKind struct {
	name    string
	members int
	// returnsFirst: the member starts just before the leader's is killed, not just after.
	returnsFirst bool
}

var lagKinds = []lagKind{{"lagging-3", 3, true}, {"lagging-5", 5, false}}

const (
	// heldKey is in a range that the lagging member has. lackedKey follows the data, in a range that is split off
	// while the member is down.
	heldKey, dataPrefix, lackedKey = "a", "data/", "z"

	valueBytes = 32_000
	loaders    = 64
	// attemptEvery is the resolution of a pause. Attempts overlap, so a server's request timeout does not count.
	attemptEvery, attemptTimeout = 50 * time.Millisecond, 5 * time.Second
	// dataProbes is how many keys across the data show that all of it can be written.
	dataProbes = 16
)

func dataKey(i int) string { return fmt.Sprintf("%s%09d", dataPrefix, i) }

// lagTrial is one cluster that suffers a lagKind.
type lagTrial struct {
	*trial
	values int
}

// lag measures one failover with a lagging survivor.
func (o *options) lag(ctx context.Context, k lagKind, server string, opt processes.Options, r *lagReport) error {
	opt.Members = k.members
	if server == "etcd" { // its default quota is 2 GiB
		opt.Flags = []string{"--quota-backend-bytes", strconv.FormatInt(max(8<<30, 3e6*int64(o.LagMB)), 10)}
	}
	began := time.Now()
	c, err := processes.Start(ctx, opt)
	if err != nil {
		return err
	}
	defer c.Close()
	t := lagTrial{&trial{options: o, server: server, cluster: c, stop: func() {}}, o.LagMB * 1e6 / valueBytes}
	defer t.close()
	for _, m := range c.Members {
		conn, err := m.Conn()
		if err != nil {
			return err
		}
		t.conns = append(t.conns, conn)
	}
	out, err := t.run(ctx, k)
	if err != nil {
		return err
	}
	out.server, out.kind = server, k.name
	fmt.Printf("%-7s %-10s %s; the run took %v\n", server, k.name, out, time.Since(began).Round(time.Second))
	r.outcomes = append(r.outcomes, out)
	return c.Ended()
}

func (t lagTrial) run(ctx context.Context, k lagKind) (*lagOutcome, error) {
	first, err := t.awaitLeader(ctx)
	if err != nil {
		return nil, err
	}
	behind := (first + 1) % k.members
	lagging := t.cluster.Members[behind]
	if err := errors.Join(t.split(ctx, first, dataPrefix), t.put(ctx, behind, heldKey, nil)); err != nil {
		return nil, err
	}
	lagging.Kill()
	if err := errors.Join(t.load(ctx, first), t.split(ctx, first, dataKey(t.values/2))); err != nil {
		return nil, err
	}
	leader, err := t.awaitLeader(ctx)
	if err != nil {
		return nil, err
	}
	// The others, and then the lagging member, are the survivors. Clients use the first of them.
	order := []int{leader}
	for i := range k.members {
		if i != leader && i != behind {
			order = append(order, i)
		}
	}
	killed, via := order[:k.members/2], order[k.members/2]
	if err := t.warmUp(ctx, leader, via); err != nil {
		return nil, err
	}

	if k.returnsFirst {
		if err := errors.Join(lagging.Start(), awaitPeerPort(ctx, lagging)); err != nil {
			return nil, err
		}
	}
	for _, i := range killed {
		t.cluster.Members[i].Kill()
	}
	if !k.returnsFirst {
		if err := lagging.Start(); err != nil {
			return nil, err
		}
	}
	out := t.measure(ctx, via)
	out.snapshots = strings.Count(lagging.Log(math.MaxInt), map[string]string{"etcd": `"applied snapshot"`, "hawser": "installed a snapshot"}[t.server])
	out.received = receivedBytes(ctx, lagging)
	return out, ctx.Err()
}

// measure returns the pauses from now on. The data that was idle is not touched until the busy keys are written again.
func (t lagTrial) measure(ctx context.Context, via int) *lagOutcome {
	began, out := time.Now(), &lagOutcome{}
	ctx, cancel := context.WithTimeout(ctx, tooLong)
	defer cancel()
	pauses := func(keys ...string) []time.Duration {
		all := make([]time.Duration, len(keys))
		var probes sync.WaitGroup
		for i, key := range keys {
			probes.Go(func() {
				if all[i] = never; t.awaitPut(ctx, via, key) {
					all[i] = time.Since(began)
				}
			})
		}
		probes.Wait()
		return all
	}
	busy := pauses(heldKey, lackedKey)
	var spread []string
	for i := range dataProbes {
		spread = append(spread, dataKey(i*t.values/dataProbes))
	}
	out.held, out.lacked, out.all = busy[0], busy[1], slices.Max(pauses(spread...))
	return out
}

// awaitPut starts puts until one succeeds, and reports whether one did before ctx ended.
func (t lagTrial) awaitPut(ctx context.Context, via int, key string) bool {
	ctx, done := context.WithCancel(ctx)
	defer done()
	var succeeded atomic.Bool
	for tick := time.Tick(attemptEvery); ctx.Err() == nil; {
		go func() {
			attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
			defer cancel()
			if _, err := pb.NewKVClient(t.conns[via]).Put(attempt, &pb.PutRequest{Key: []byte(key)}); err == nil {
				succeeded.Store(true)
				done()
			}
		}()
		select {
		case <-tick:
		case <-ctx.Done():
		}
	}
	return succeeded.Load()
}

// retry repeats a step of the preparation until it succeeds.
func retry(ctx context.Context, what string, step func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, tooLong)
	defer cancel()
	for {
		err := step(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
			return fmt.Errorf("%s: %w", what, err)
		}
	}
}

func (t lagTrial) put(ctx context.Context, via int, key string, value []byte) error {
	return retry(ctx, "put", func(ctx context.Context) error {
		_, err := pb.NewKVClient(t.conns[via]).Put(ctx, &pb.PutRequest{Key: []byte(key), Value: value})
		return err
	})
}

func (t lagTrial) awaitLeader(ctx context.Context) (leader int, _ error) {
	err := retry(ctx, "find the leader", func(ctx context.Context) error {
		if leader = t.leader(ctx); leader < 0 {
			return errors.New("no member leads")
		}
		return nil
	})
	return leader, err
}

// load writes the data, which cannot be compressed.
func (t lagTrial) load(ctx context.Context, via int) error {
	var next atomic.Int64
	var writers sync.WaitGroup
	errs := make([]error, loaders)
	for w := range loaders {
		writers.Go(func() {
			random, value := rand.NewChaCha8([32]byte{byte(w)}), make([]byte, valueBytes)
			for i := int(next.Add(1)) - 1; i < t.values && errs[w] == nil; i = int(next.Add(1)) - 1 {
				_, _ = random.Read(value) // never fails
				errs[w] = t.put(ctx, via, dataKey(i), value)
			}
		})
	}
	writers.Wait()
	return errors.Join(errs...)
}

// ranges returns Hawser's ranges, as a member sees them.
func (t lagTrial) ranges(ctx context.Context, via int) ([]*adminpb.RangeInfo, error) {
	list, err := adminpb.NewAdminClient(t.conns[via]).ListRanges(ctx, &adminpb.ListRangesRequest{})
	return list.GetRanges(), err
}

// split makes a key the start of one of Hawser's ranges.
func (t lagTrial) split(ctx context.Context, via int, key string) error {
	if t.server == "etcd" {
		return nil
	}
	return retry(ctx, "split", func(ctx context.Context) error {
		if ranges, err := t.ranges(ctx, via); err != nil || slices.ContainsFunc(ranges, func(r *adminpb.RangeInfo) bool { return string(r.Desc.Start) == key }) {
			return err
		}
		_, err := adminpb.NewAdminClient(t.conns[via]).SplitRange(ctx, &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: []byte(key)}})
		return err
	})
}

// warmUp makes the two busy keys the only ones that were written lately. Hawser leads their ranges on the sequencer's
// node, where they may become fast, and has quiesced the others.
func (t lagTrial) warmUp(ctx context.Context, leader, via int) error {
	if t.server == "hawser" {
		admin := adminpb.NewAdminClient(t.conns[leader])
		err := retry(ctx, "quiesce the data and gather the leaders", func(ctx context.Context) error {
			<-time.After(t.Every) // listing counts keys
			ranges, err := t.ranges(ctx, leader)
			if err != nil {
				return err
			}
			last := len(ranges) - 1
			if slices.ContainsFunc(ranges[1:last], func(r *adminpb.RangeInfo) bool { return r.Active }) {
				return errors.New("a range of the data is active")
			}
			info, err := admin.ServerInfo(ctx, &adminpb.ServerInfoRequest{})
			if err = errors.Join(err, t.put(ctx, via, heldKey, nil), t.put(ctx, via, lackedKey, nil)); err != nil {
				return err
			}
			for _, r := range []*adminpb.RangeInfo{ranges[0], ranges[last]} {
				if _, err := admin.TransferLeader(ctx, &adminpb.TransferLeaderRequest{RangeId: r.Desc.RangeId, NodeId: info.NodeId}); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	for end := time.Now().Add(t.Settle); time.Now().Before(end); <-time.After(t.Every) {
		if err := errors.Join(t.put(ctx, via, heldKey, nil), t.put(ctx, via, lackedKey, nil)); err != nil {
			return err
		}
	}
	return nil
}

// awaitPeerPort waits until a member listens to its peers. Neither server serves clients that early.
func awaitPeerPort(ctx context.Context, m *processes.Member) error {
	return retry(ctx, "connect to the peer port", func(ctx context.Context) error {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", m.Peer)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

// receivedBytes returns what a member has received from its peers in Raft messages and snapshots, or NaN.
func receivedBytes(ctx context.Context, m *processes.Member) (total float64) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	_, metrics, err := m.Get(ctx, "/metrics")
	if err != nil {
		return math.NaN()
	}
	for line := range strings.Lines(metrics) {
		if fields := strings.Fields(line); strings.HasPrefix(line, "etcd_network_peer_received_bytes_total{") {
			n, err := strconv.ParseFloat(fields[len(fields)-1], 64)
			if err != nil {
				return math.NaN()
			}
			total += n
		}
	}
	return total
}
