package host

import (
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// gatedRuntime holds back every task but the first until the gate is closed.
type gatedRuntime struct {
	background.System
	gate    chan struct{}
	started int // guarded by the group
}

func (r *gatedRuntime) Go(f func(background.Thread)) background.Thread {
	r.started++
	first := r.started == 1
	return r.System.Go(func(thread background.Thread) {
		if !first {
			<-r.gate
		}
		f(thread)
	})
}

func eventuallyTrue(t *testing.T, what string, holds func() bool) {
	t.Helper()
	tick, timeout := time.Tick(time.Millisecond), time.After(time.Minute)
	for !holds() {
		select {
		case <-tick:
		case <-timeout:
			t.Fatal(what)
		}
	}
}

// Every write reaches its worker once: after its reads, past a full queue, or when the node stops.
func TestPrefetchLosesNoWrite(t *testing.T) {
	for _, stopEarly := range []bool{false, true} {
		r := newReceiver(t, descriptor(1, "", ""))
		r.Wake(1)
		r.run()
		runtime := &gatedRuntime{gate: make(chan struct{})}
		g := background.NewGroup(runtime)
		r.StartPrefetch(g)
		eventuallyTrue(t, "prefetching does not start", func() bool { return r.prefetch.group.Load() != nil })

		const writes = maxPrefetches + 10
		var answers atomic.Int64
		for range writes {
			r.Write(1, 1, &mvcc.Request{Put: &pb.PutRequest{Key: []byte("cold")}}, func(*mvcc.Result, rangepb.WriteAnswer) { answers.Add(1) })
		}
		want := uint64(maxPrefetches)
		if stopEarly {
			want = 0
			g.Stop()
		}
		close(runtime.gate)
		eventuallyTrue(t, "the queue does not drain", func() bool { return r.Prefetched() == want })
		g.Stop()
		g.Wait()
		r.Store.Stop() // it refuses what it has got
		if answers.Load() != writes || r.Prefetched() != want || runtime.started > 1+prefetchers {
			t.Errorf("early stop %v: %d of %d writes answered, %d prefetched, %d tasks", stopEarly, answers.Load(), writes, r.Prefetched(), runtime.started)
		}
	}
}

func TestPrefetchReusesAnIdleTask(t *testing.T) {
	r := newReceiver(t, descriptor(1, "", ""))
	r.Wake(1)
	r.run()
	runtime := &gatedRuntime{gate: make(chan struct{})}
	close(runtime.gate)
	g := background.NewGroup(runtime)
	r.StartPrefetch(g)
	eventuallyTrue(t, "prefetching does not start", func() bool { return r.prefetch.group.Load() != nil })
	for i := range uint64(3) {
		r.Write(1, 1, &mvcc.Request{Put: &pb.PutRequest{Key: []byte{byte(i)}}}, func(*mvcc.Result, rangepb.WriteAnswer) {})
		eventuallyTrue(t, "the task does not read and then wait", func() bool {
			r.prefetch.mu.Lock()
			defer r.prefetch.mu.Unlock()
			return r.Prefetched() == i+1 && len(r.prefetch.idle) == 1
		})
	}
	g.Stop()
	g.Wait()
	if runtime.started != 2 {
		t.Errorf("%d tasks for successive writes, want one beside the queue's own", runtime.started)
	}
}

// A task that leaves jobs behind calls the next, so reads that wait for the disk overlap.
func TestSlowReadsEachGetATaskAndFastOnesShare(t *testing.T) {
	for readTime, atOnce := range map[time.Duration]int{time.Millisecond: 1, prefetchTurn / 4: 4, 0: maxSharedReads} {
		r := newReceiver(t, descriptor(1, "", ""))
		r.Wake(1)
		r.run()
		runtime := &gatedRuntime{gate: make(chan struct{})}
		g := background.NewGroup(runtime)
		r.StartPrefetch(g)
		eventuallyTrue(t, "prefetching does not start", func() bool { return r.prefetch.group.Load() != nil })
		r.prefetch.readTime.Store(int64(readTime))
		for range 2 * prefetchers * maxSharedReads {
			r.Write(1, 1, &mvcc.Request{Put: &pb.PutRequest{Key: []byte("cold")}}, func(*mvcc.Result, rangepb.WriteAnswer) {})
		}
		// The test takes the place of each task that is called, and never finishes its reads.
		for called := 1; called <= prefetchers; called++ {
			if tasks := runtime.started - 1; tasks != called {
				t.Fatalf("reads of %v: %d tasks, want %d", readTime, tasks, called)
			}
			if jobs := r.takePrefetches(nil, new(background.Signal), true); len(jobs) != atOnce {
				t.Fatalf("reads of %v: a task takes %d jobs, want %d", readTime, len(jobs), atOnce)
			}
		}
		if tasks := runtime.started - 1; tasks != prefetchers {
			t.Errorf("reads of %v: %d tasks, and at most %d are allowed", readTime, tasks, prefetchers)
		}
		g.Stop()
		close(runtime.gate)
		g.Wait()
	}
}
