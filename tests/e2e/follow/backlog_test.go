package follow

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// pileUp makes so many puts, and returns the last revision. It waits until they show in etcd's size, which
// changes only when its backend commits.
func (r rig) pileUp(c *clientv3.Client, puts, valueBytes int) int64 {
	const writers = 8
	used := func() int64 {
		status, err := c.Status(r.ctx, c.Endpoints()[0])
		r.must(status, err)
		return status.DbSizeInUse
	}
	before := used()
	var writing sync.WaitGroup
	for w := range writers {
		writing.Go(func() {
			for i := w; i < puts; i += writers {
				if _, err := c.Put(r.ctx, fmt.Sprint("pile/", i%50), strings.Repeat("v", valueBytes)); err != nil {
					r.Error(err)
					return
				}
			}
		})
	}
	writing.Wait()
	resp, err := c.Put(r.ctx, "pile/end", "")
	r.must(resp, err)
	// The earlier size may count pages that a snapshot held, and that are free by now.
	growth := int64(puts*valueBytes) * 9 / 10
	r.await("the puts in the source's size", func() bool { return used()-before >= growth })
	return resp.Header.Revision
}

func proceed(*background.Task) error { return nil }

// With rounds of four revisions, etcd would decode 3 MB of backlog about forty times.
func TestALongBacklogComesFromASnapshotAndAShortOneByWatch(t *testing.T) {
	r, h := newRig(t), &hooks{watchRevisions: 4}
	e, s := r.etcd(processes.Options{Flags: []string{"--unsafe-no-fsync"}}), r.hawser(1, h)
	first := r.write(e.Client, 1, 20)
	s.follow(e.settings())
	r.awaitCopy(e.Client, s.Client)
	snapshots := h.always(beforeSnapshot, proceed)
	watch := s.Watch(r.ctx, "pile/end", clientv3.WithCreatedNotify())
	<-watch

	s.stop()
	r.write(e.Client, 2, 20)
	s.follow(e.settings())
	r.awaitCopy(e.Client, s.Client)
	if len(snapshots) != 0 {
		t.Error("a short backlog came from a snapshot")
	}

	s.stop()
	r.write(e.Client, 3, 20)
	last := r.pileUp(e.Client, 300, 10_000)
	s.follow(e.settings())
	r.await("a watch after the backlog", func() bool { return h.watchedFrom.Load() == last })
	if resp := <-watch; resp.Err() != nil || len(resp.Events) != 1 || len(snapshots) != 1 {
		t.Errorf("a watcher of the follower got %v, %v, after %d snapshots", resp.Events, resp.Err(), len(snapshots))
	}

	h.stalledAt.Store(last)
	stalled := last
	last = r.pileUp(e.Client, 300, 10_000)
	r.await("a new watch in place of the one that fell behind", func() bool { return h.watchedFrom.Load() > stalled })
	r.awaitCopy(e.Client, s.Client)
	if !slices.Equal(r.history(e.Client, first, last), r.history(s.Client, first, last)) {
		t.Error("the histories differ")
	}
	if n := s.logs.FilterMessage("loaded the source's snapshot").Len(); n != 1 {
		t.Errorf("%d loads, during which the follower serves nothing", n)
	}
	s.promote()
}

func TestABacklogComesByWatchWithoutSpaceForASnapshot(t *testing.T) {
	r, h := newRig(t), &hooks{watchRevisions: 4}
	e, s := r.etcd(processes.Options{Flags: []string{"--unsafe-no-fsync"}}), r.hawser(1, h)
	s.follow(e.settings())
	s.stop()
	r.pileUp(e.Client, 300, 10_000)
	refused := h.always(beforeSnapshot, func(*background.Task) error { return scratch.ErrNoSpace })
	s.follow(e.settings())
	r.awaitCopy(e.Client, s.Client)
	if len(refused) != 1 {
		t.Errorf("%d snapshots were tried", len(refused))
	}
}

func TestAPromotionWaitsForABacklogOfTenThousandRevisions(t *testing.T) {
	onlyInLongRuns(t)
	r, h := newRig(t), new(hooks)
	e, s := r.etcd(processes.Options{Flags: []string{"--unsafe-no-fsync"}}), r.hawser(1, h)
	s.follow(e.settings())
	s.stop()
	last := r.pileUp(e.Client, 10_000, 4096)
	requested := make(chan struct{})
	h.at(beforeSnapshot, func(t *background.Task) error {
		select {
		case <-requested:
		case <-t.Context().Done():
		}
		return nil
	})
	s.follow(e.settings())
	s.awaitStatus("the catch-up", func(st *adminpb.FollowStatus) bool { return st.Load.GetStage() == "catching up" })
	st, err := s.admin.Promote(r.ctx, despiteClients)
	close(requested)
	r.must(st, err)
	if p := s.outcome(st.Promotion.Attempt); p.Revision != last || h.watchedFrom.Load() != last {
		t.Errorf("the backlog ended at %d, the watch began at %d, and the promotion is %v", last, h.watchedFrom.Load(), p)
	}
}
