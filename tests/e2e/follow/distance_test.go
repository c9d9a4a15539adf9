package follow

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/delay"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// longLink forwards to a source with a round trip of 50 ms.
type longLink struct {
	settings *adminpb.FollowSource
	cuts     atomic.Int64
}

// cut makes the existing connections drop all bytes, without closing them.
func (l *longLink) cut() { l.cuts.Add(1) }

type cuttableConn struct {
	net.Conn
	link *longLink
	cuts int64
}

func (c cuttableConn) Read(p []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(p); err != nil || c.link.cuts.Load() == c.cuts {
			return n, err
		}
	}
}

func (c cuttableConn) Write(p []byte) (int, error) {
	if c.link.cuts.Load() != c.cuts {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func (r rig) linkTo(m *processes.Member) *longLink {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	r.must(listener, err)
	l := &longLink{settings: &adminpb.FollowSource{Endpoints: []string{listener.Addr().String()}}}
	ctx, cancel := context.WithCancel(r.ctx)
	var running sync.WaitGroup
	r.Cleanup(func() { cancel(); _ = listener.Close(); running.Wait() })
	running.Go(func() {
		delay.Forward(ctx, listener, func() (net.Conn, error) {
			conn, err := m.Dial(ctx)
			return cuttableConn{conn, l, l.cuts.Load()}, err
		}, 50*time.Millisecond)
	})
	return l
}

func TestASilentlyCutConnectionIsReplaced(t *testing.T) {
	onlyInLongRuns(t)
	r := newRig(t)
	etcd, s := r.etcd(processes.Options{}), r.hawser(1, nil)
	link, w := r.linkTo(etcd.cluster.Members[0]), r.keepWriting(etcd.Client)
	s.follow(link.settings)
	w.awaitFollowed(s)
	link.cut()
	cut := time.Now()
	w.awaitFollowed(s)
	t.Logf("following resumed after %v", time.Since(cut))
}

// repeat calls f with the numbers below n, on several goroutines.
func (r rig) repeat(n int, f func(int) error) {
	var next atomic.Int64
	var all sync.WaitGroup
	for range 64 {
		all.Go(func() {
			for i := int(next.Add(1)) - 1; i < n && !r.Failed(); i = int(next.Add(1)) - 1 {
				if err := f(i); err != nil {
					r.Error(err)
				}
			}
		})
	}
	if all.Wait(); r.Failed() {
		r.FailNow()
	}
}

// After a large delete, etcd 3.4 copies megabytes for every call while writes continue. Too many reads
// of TTLs at once starve its other calls, and the promotion fails.
func TestReadingTTLsDoesNotStarveASlowSource(t *testing.T) {
	onlyInLongRuns(t)
	r := serialRig(t)
	etcd, s := r.etcd(processes.Options{}), r.hawser(1, nil)
	r.grantLeases(etcd.Client, 3000)
	r.putBatches(etcd.Client, 1500)
	s.follow(etcd.settings())
	w := r.keepWriting(etcd.Client)
	w.awaitFollowed(s)
	r.deleteLargePrefix(etcd.Client, "large/")
	w.awaitFollowed(s)

	began := time.Now()
	first, p := w.acknowledged.Load(), s.promote()
	w.stop()
	t.Logf("the promotion took %v", time.Since(began))
	if last := w.acknowledged.Load(); last == first || p.Revision < last {
		t.Errorf("revisions %d to %d were acknowledged, and the promotion is %v", first, last, p)
	}
}

func (r rig) grantLeases(c *clientv3.Client, n int) {
	r.repeat(n, func(int) error {
		_, err := c.Grant(r.ctx, 3600)
		return err
	})
}

const batchKeys = 100

// putBatches puts batchKeys keys at a time, under large/0/ and large/1/ in turn.
func (r rig) putBatches(c *clientv3.Client, batches int) {
	r.repeat(batches, func(batch int) error {
		var ops []clientv3.Op
		for i := range batchKeys {
			ops = append(ops, clientv3.OpPut(fmt.Sprintf("large/%d/%d/%d", batch%2, batch, i), "value"))
		}
		_, err := c.Txn(r.ctx).Then(ops...).Commit()
		return err
	})
}

// deleteLargePrefix repeats the delete after a timeout. On a busy machine, etcd 3.4 needs longer for
// 100,000 keys than its own request timeout.
func (r rig) deleteLargePrefix(c *clientv3.Client, prefix string) {
	r.await("the delete", func() bool {
		resp, err := c.Delete(r.ctx, prefix, clientv3.WithPrefix())
		if !errors.Is(err, rpctypes.ErrTimeout) {
			r.must(resp, err)
		}
		return err == nil
	})
}

// The test logs the pause. It would time out if a step took one round trip per lease or key.
func TestALargeDistantSource(t *testing.T) {
	onlyInLongRuns(t)
	const leases, batches = 100_000, 2000
	r := serialRig(t)
	etcd, s := r.etcd(processes.Options{}), r.hawser(1, nil)
	r.grantLeases(etcd.Client, leases/2)
	r.putBatches(etcd.Client, batches)
	s.follow(r.linkTo(etcd.cluster.Members[0]).settings)
	r.grantLeases(etcd.Client, leases/2)
	r.deleteLargePrefix(etcd.Client, "large/0/")
	if r.isEtcd34(etcd) {
		// The delete has made it slow. docs/reference/standby.md advises this restart.
		m := etcd.cluster.Members[0]
		r.must(m, errors.Join(m.Terminate(r.ctx), m.Start(), etcd.cluster.Await(r.ctx, m)))
		r.must(etcd.Put(r.ctx, "restarted", ""))
		r.awaitCopy(etcd.Client, s.Client)
	}

	w, began := r.keepWriting(etcd.Client), time.Now()
	p := s.promoteWithManyLeases()
	w.stop()
	t.Logf("the promotion took %v, compared %d keys and paused for %d ms", time.Since(began), p.ComparedKeys, p.PauseMs)
	r.await("the log line", func() bool { return s.logs.FilterMessage("promoted this cluster").Len() > 0 })
	t.Log(s.logs.FilterMessage("promoted this cluster").All()[0].ContextMap())
	if p.ComparedKeys < batches*batchKeys/2 || p.Revision < w.acknowledged.Load() {
		t.Errorf("revision %d was acknowledged, and the promotion is %v", w.acknowledged.Load(), p)
	}
	want, err := etcd.Leases(r.ctx)
	r.must(want, err)
	got, err := s.Leases(r.ctx)
	r.must(got, err)
	if len(got.Leases) != len(want.Leases) || len(got.Leases) < leases {
		t.Errorf("the source has %d leases, and the follower %d", len(want.Leases), len(got.Leases))
	}
}

// promoteWithManyLeases is promote with only the test's own time limit. The follower first reads each lease's TTL
// from the source, which takes minutes on a busy machine.
func (s *site) promoteWithManyLeases() *adminpb.FollowPromotion {
	s.Helper()
	attempt := s.beginPromotion()
	follower := s.cluster.Nodes[0].Inside().Core()
	for poll := time.Tick(100 * time.Millisecond); s.ctx.Err() == nil; <-poll {
		if p := follower.FollowStatus().Promotion; p.GetAttempt() == attempt && p.EndedUnixMs != 0 {
			break
		}
	}
	p := s.outcome(attempt)
	if p.Step != adminpb.FollowPromotion_STEP_DONE {
		s.Fatalf("the promotion failed: %v", p)
	}
	return p
}
