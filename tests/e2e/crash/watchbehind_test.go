package crash

import (
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/support/processes"
)

// These tests count time in puts, which slow down with the machine.

const distantProxy, veryDistantProxy = 100 * time.Millisecond, 250 * time.Millisecond

// goLive starts a watcher of the next revision, and returns when it has an event.
func (r *watchRig) goLive(m *processes.Member, previous bool) (*checkedStream, *checkedWatcher) {
	r.write(1)
	s := r.open(r.connect(m)).reading()
	w := s.watch(r.back(1)+1, previous)
	r.write(1)
	r.await("the live watcher's first event", func() bool { return w.last.Load() >= w.StartRevision })
	return s, w
}

func (r *watchRig) awaitPuts(n int) {
	r.Helper()
	n += r.puts()
	r.await("the writes to continue", func() bool { return r.puts() >= n })
}

// wantCatchUp gives a watcher the puts of 30 s to come within those of a quarter second of the live one, and to stay
// there for those of one second.
func (r *watchRig) wantCatchUp(late, live *checkedWatcher, rate int) {
	r.Helper()
	const looks, seconds = 5, 30
	var gaps []int64
	for look, near := 0, 0; near < looks; look++ {
		gap := live.last.Load() - late.last.Load()
		if near++; gap > int64(rate/4) {
			near = 0
		}
		if look%looks == 0 {
			gaps = append(gaps, gap)
		}
		if look == looks*seconds {
			r.Fatalf("the watcher does not catch up; events behind the live one, after each %d puts: %v", rate, gaps)
		}
		r.awaitPuts(rate / looks)
	}
	r.Logf("events behind the live watcher, after each %d puts: %v", rate, gaps)
}

func TestWatcherFromThePastCatchesUpDuringWrites(t *testing.T) {
	const rate = 70
	r := newWatchRig(t, distantProxy, 100_000)
	proxy := r.proxy()
	_, live := r.goLive(proxy, false)
	stop := r.keepWriting(rate, live)
	r.awaitPuts(4 * rate)
	late := r.open(r.connect(proxy)).reading().watch(r.back(4*rate), false)
	r.wantCatchUp(late, live, rate)
	stop()
	r.wantAll(live, late)
}

// The live watcher is on a second proxy. The paused one has little memory, so what arrives after the pause does not fit.
func TestWatcherOfAPausedProxyCatchesUpDuringWrites(t *testing.T) {
	const rate = 70
	r := newWatchRig(t, distantProxy, 100_000)
	paused := r.proxy(smallMemoryFlag)
	_, late := r.goLive(paused, false)
	_, live := r.goLive(r.proxy(), false)
	stop := r.keepWriting(rate, live)
	must(t, paused.Pause())
	r.awaitPuts(4 * rate)
	must(t, paused.Resume())
	r.wantCatchUp(late, live, rate)
	stop()
	r.wantAll(live, late)
}

// The proxy starts after the backlog was written, so it must read that from the member. With little memory it cannot keep
// the live events meanwhile, and must read history faster than it is written.
func TestWatcherOlderThanItsProxyCatchesUpDuringWrites(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	for name, flags := range map[string][]string{"default memory": nil, "little memory": {smallMemoryFlag}} {
		t.Run(name, func(t *testing.T) {
			const rate = 125
			r := newWatchRig(t, veryDistantProxy, 32<<10)
			r.write(8 * rate)
			first := r.back(8 * rate)
			proxy := r.proxy(flags...)
			_, live := r.goLive(proxy, true)
			stop := r.keepWriting(rate, live)
			late := r.open(r.connect(proxy)).reading().watch(first, true)
			r.wantCatchUp(late, live, rate)
			stop()
			r.wantAll(live, late)
		})
	}
}

// An API server watches from the revision of its list, and its consistent lists wait for progress.
// On a busy machine the writes often pause for a whole short round trip, which hides a watcher that rejoins only then.
func TestProgressIsAnsweredBesideAWatcherFromThePast(t *testing.T) {
	for _, roundTrip := range []time.Duration{10 * time.Millisecond, veryDistantProxy} {
		t.Run(roundTrip.String(), func(t *testing.T) {
			const rate, requests, patience = 500, 10, 10 * 500
			r := newWatchRig(t, roundTrip, 100)
			s, live := r.goLive(r.proxy(), false)
			stop := r.keepWriting(rate, live)
			r.awaitPuts(rate / 5)
			late := s.watch(min(r.back(10), live.last.Load()), false)
			for answered := range int64(requests) {
				must(t, s.stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}))
				for asked := r.puts(); s.answers.Load() == answered; r.awaitPuts(10) {
					if r.puts() > asked+patience {
						t.Fatalf("%d of %d progress requests were answered; the next has waited for %d puts", answered, requests, patience)
					}
				}
			}
			stop()
			r.wantAll(live, late)
		})
	}
}
