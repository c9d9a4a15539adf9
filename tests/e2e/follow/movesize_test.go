package follow

import (
	"context"
	"crypto/rand"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// fillKeys writes keys of 100 bytes, in transactions of a size.
func (r rig) fillKeys(c *clientv3.Client, keys, perTxn int) {
	for first := 0; first < keys; first += perTxn {
		ops := make([]clientv3.Op, perTxn)
		for i := range ops {
			ops[i] = clientv3.OpPut(fmt.Sprintf("k/%07d", (first+i)*7%keys), fmt.Sprintf("%091d", i))
		}
		r.must(c.Txn(r.ctx).Then(ops...).Commit())
	}
}

func TestMoveInThatIsCompactedPastLoadsTheDifferences(t *testing.T) {
	r := longMove(t)
	etcd, a := r.etcd(processes.Options{}), r.arrival(1, nil)
	r.fillKeys(etcd.Client, 3000, 100)
	r.must(nil, a.start(etcd.settings(), false))
	a.awaitRevision(31)
	loaded, err := a.root.Get(r.ctx, "k")
	r.must(loaded, err)

	a.cluster.Nodes[0].Kill()
	r.must(etcd.Delete(r.ctx, "k/0000005"))
	r.must(etcd.Put(r.ctx, "k/0002000", "changed"))
	last, err := etcd.Put(r.ctx, "new", "")
	r.must(last, err)
	r.must(etcd.Compact(r.ctx, last.Header.Revision))
	a.cluster.Nodes[0].Restart()
	a.use(a.cluster.Nodes[0])
	a.awaitRevision(last.Header.Revision)
	written, err := a.root.Get(r.ctx, "a/", clientv3.WithPrefix(), clientv3.WithKeysOnly(), clientv3.WithMinModRev(loaded.Header.Revision+1))
	if r.must(written, err); len(written.Kvs) != 2 {
		t.Errorf("the second load has written %d keys, want 2", len(written.Kvs))
	}
	a.wantMoved(etcd.Client, a.promote())
}

// The changes exceed one batch of the spool.
func TestMoveInOutlastsACompactionDuringItsLoad(t *testing.T) {
	r, h := longMove(t), new(hooks)
	etcd, a := r.etcd(processes.Options{}), r.arrival(1, h)
	r.write(etcd.Client, 1, 10)
	var compacted background.Signal
	fetched := make(chan struct{})
	h.at(afterSnapshot, func(t *background.Task) error {
		close(fetched)
		t.Wait(&compacted, background.Forever)
		return nil
	})
	r.must(nil, a.start(etcd.settings(), false))
	deadline.Receive(t, fetched)
	loads := h.always(beforeSnapshot, func(*background.Task) error { return nil })
	var last int64
	for i := range 8 {
		put, err := etcd.Put(r.ctx, fmt.Sprint("large/", i%3), strings.Repeat("v", 300<<10))
		r.must(put, err)
		last = put.Header.Revision
	}
	r.await("a current watcher", func() bool {
		page := r.metricsOf(etcd.settings().Endpoints[0])
		return strings.Contains(page, "mvcc_watcher_total 1\n") && strings.Contains(page, "mvcc_slow_watcher_total 0\n")
	})
	r.must(etcd.Compact(r.ctx, last))
	compacted.Notify()
	if a.awaitRevision(last); len(loads) > 0 {
		t.Error("the tenant has loaded again")
	}
	a.wantMoved(etcd.Client, a.promote())
}

func TestMoveInCompactsItsCopy(t *testing.T) {
	r := longMove(t)
	etcd, a := r.etcd(processes.Options{}), r.arrival(1, nil, func(c *config.Config) { c.QuotaBackendBytes = 48 << 20 })
	neighbour := a.addTenant("b")
	r.must(nil, a.start(etcd.settings(), true))
	a.awaitRevision(0)
	value := make([]byte, 1e6)
	for range 70 {
		_, _ = rand.Read(value) // It never fails.
		put, err := a.user.Put(r.ctx, "large", string(value))
		r.must(put, err)
		r.must(a.user.Compact(r.ctx, put.Header.Revision))
		// The copy gets every version.
		r.await("the copy", func() bool {
			got, err := a.root.Get(r.ctx, "a/large", clientv3.WithKeysOnly())
			return err == nil && got.Count == 1 && got.Kvs[0].Version == put.Header.Revision-1
		})
		r.must(neighbour.Put(r.ctx, "k", ""))
	}
	a.wantMoved(etcd.Client, a.promote())
}

func TestResumedWatchersReadOnlyTheirKeysAtTheSource(t *testing.T) {
	r := longMove(t)
	etcd, a := r.etcd(processes.Options{Flags: []string{"--unsafe-no-fsync"}}), r.arrival(1, nil)
	r.must(etcd.Put(r.ctx, "watched", "first"))
	for i := range 1200 { // etcd sends a thousand revisions at a time.
		r.must(etcd.Put(r.ctx, fmt.Sprint("k/", i%10), ""))
	}
	last, err := etcd.Put(r.ctx, "watched", "last")
	r.must(last, err)
	r.must(nil, a.start(etcd.settings(), true))
	a.awaitRevision(last.Header.Revision)
	sent := func() float64 {
		found := regexp.MustCompile(`\netcd_debugging_mvcc_events_total (\S+)`).FindStringSubmatch(r.metricsOf(etcd.settings().Endpoints[0]))
		n, err := strconv.ParseFloat(found[1], 64)
		r.must(n, err)
		return n
	}
	before := sent()
	var watchers []clientv3.WatchChan
	for range 10 {
		watchers = append(watchers, a.as("a", a.user.Endpoints()[0]).Watch(r.ctx, "watched", clientv3.WithRev(2)))
	}
	for _, value := range []string{"first last", "later"} {
		for _, w := range watchers {
			var got []string
			for len(got) < len(strings.Fields(value)) {
				for _, e := range r.nextEvents(w) {
					got = append(got, string(e.Kv.Value))
				}
			}
			if strings.Join(got, " ") != value {
				t.Fatalf("a watcher got %q, want %q", got, value)
			}
		}
		r.must(a.user.Put(r.ctx, "watched", "later"))
	}
	// etcd 3.4.16 may report progress before the events, so the server must watch all its keys.
	if n := sent() - before; n > 100 && !r.isEtcd34(etcd) {
		t.Errorf("the source has sent %v events", n)
	}
}

func TestMoveInOfAMillionKeysWhileTheSourceCompacts(t *testing.T) {
	onlyInLongRuns(t)
	const keys = 1_000_000
	r, h := serialRig(t), new(hooks)
	etcd, a := r.etcd(processes.Options{Flags: []string{"--max-txn-ops", "5000", "--unsafe-no-fsync"}}), r.arrival(1, h)
	r.fillKeys(etcd.Client, keys, 5000)

	ctx, stop := context.WithCancel(r.ctx)
	var loads, compactions atomic.Int64
	var running sync.WaitGroup
	running.Go(func() {
		for i, writes, due := 0, time.Tick(20*time.Millisecond), time.Tick(30*time.Second); ctx.Err() == nil; i++ {
			<-writes
			put, err := etcd.Put(ctx, fmt.Sprintf("k/%07d", i*9973%keys), "changed")
			select {
			case <-due:
				if err == nil { // The fence rejects both calls.
					_, _ = etcd.Compact(ctx, put.Header.Revision)
					compactions.Add(1)
				}
			default:
			}
		}
	})
	defer running.Wait()
	defer stop()
	var count func(*background.Task) error
	count = func(*background.Task) error {
		loads.Add(1)
		h.at(beforeSnapshot, count)
		return nil
	}
	h.at(beforeSnapshot, count)
	r.must(nil, a.start(etcd.settings(), true))

	// The waits of the rig are too short for this.
	var p *adminpb.FollowPromotion
	for poll := time.Tick(time.Second); p.GetStep() != adminpb.FollowPromotion_STEP_DONE; <-poll {
		st, err := a.admin.GetMoveStatus(r.ctx, tenantA)
		if r.must(st, err); st.Phase == phaseHalted {
			t.Fatal(st.Error)
		}
		ready := st.Phase == phaseFollowing && st.Load == nil && st.Error == "" && compactions.Load() > 0
		if p = st.Promotion; ready && (p == nil || p.Step == adminpb.FollowPromotion_STEP_FAILED) {
			_, _ = a.admin.PromoteMove(r.ctx, &adminpb.MoveRequest{Name: "a", Promote: despiteClients}) // A load may have begun.
		}
		if loads.Load() > 1 || p.GetAttempt() > 4 {
			t.Fatalf("the move does not converge: %d loads, and %v", loads.Load(), st)
		}
		if time.Now().Second()%10 == 0 {
			t.Logf("%d loads, %d compactions: %v %v %s %v", loads.Load(), compactions.Load(), st.Phase, st.Load, st.Error, p)
		}
	}
	got, err := a.user.Get(r.ctx, "", clientv3.WithPrefix(), clientv3.WithCountOnly())
	if r.must(got, err); got.Count != keys || p.ComparedKeys != keys {
		t.Errorf("the tenant has %d keys after %v", got.Count, p)
	}
	t.Logf("%d loads and %d attempts at a promotion, during %d compactions", loads.Load(), p.Attempt, compactions.Load())
}
