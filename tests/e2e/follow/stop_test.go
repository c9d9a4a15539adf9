package follow

import (
	"context"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// keepBusy has a client write until stop is called. Its server may be down.
func (r rig) keepBusy(c *clientv3.Client) (stop func()) {
	ctx, cancel := context.WithCancel(r.ctx)
	var writing sync.WaitGroup
	writing.Go(func() {
		for ctx.Err() == nil {
			_, _ = c.Put(ctx, "busy", "")
		}
	})
	stop = func() { cancel(); writing.Wait() }
	r.Cleanup(stop)
	return stop
}

// restartDuringLoad stops a node whose follower goes on to load a snapshot after the stop has begun.
func (r rig) restartDuringLoad(n *testcluster.Node, h *hooks, start func() error) {
	reached := make(chan struct{}, 1)
	h.at(afterSnapshot, func(t *background.Task) error {
		reached <- struct{}{}
		t.Sleep(background.Forever)
		return nil
	})
	r.must(nil, start())
	r.await("the snapshot", func() bool { return len(reached) > 0 })
	n.Close()
	n.Restart()
}

// The nodes run in this process, so a panic fails the test.
func TestANodeStopsWhileItFollows(t *testing.T) {
	t.Run("cluster", func(t *testing.T) {
		r, h := newRig(t), new(hooks)
		etcd, s := r.etcd(processes.Options{}), r.hawser(1, h)
		n, stop := s.cluster.Nodes[0], r.keepBusy(etcd.Client)
		r.restartDuringLoad(n, h, func() error { return s.start(etcd.settings()) })
		for round := range 3 {
			revision := r.write(etcd.Client, uint64(round), 10)
			r.await("the changes", func() bool { return n.Inside().Core().FollowStatus().Revision >= revision })
			n.Close()
			n.Restart()
		}
		stop()
		s.use(n.Client())
		s.awaitPhase(phaseFollowing)
		s.promote() // It compares all keys.
	})
	t.Run("tenant", func(t *testing.T) {
		r, h := newRig(t), new(hooks)
		etcd, a := r.etcd(processes.Options{}), r.arrival(1, h)
		n := a.cluster.Nodes[0]
		r.restartDuringLoad(n, h, func() error { return a.start(etcd.settings(), true) })
		for round := range 2 {
			a.use(n)
			watcher, stop := r.watching(a.user, "busy"), r.keepBusy(a.user)
			r.nextEvents(watcher)
			a.awaitRevision(r.write(etcd.Client, uint64(round), 10))
			n.Close()
			stop()
			_, _ = a.user.Close(), a.root.Close() // Another server may get the port.
			n.Restart()
		}
		a.use(n)
		a.wantMoved(etcd.Client, a.promote())
	})
}
