package crash

import (
	"context"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// Hundreds of streams stop reading at different revisions, while more is written than the servers have memory.
// Every second one starts in the past, so its first response is as large as a response gets.
// The server closes the connections whose responses hold memory that others need, but not that of a watcher that reads.
// Three then catch up, and all others resume at once after a compaction.
func TestStoppedWatchersFitTheMemoryLimit(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	for name, server := range map[string]func(*watchRig) *processes.Member{
		"member": func(r *watchRig) *processes.Member { return r.Members[0] },
		"proxy":  func(r *watchRig) *processes.Member { return r.proxy(smallMemoryFlag) },
	} {
		t.Run(name, func(t *testing.T) {
			const streams, streamsPerConn, putsBetween, past, window = 300, 10, 32, 100, 64 << 10
			r := newWatchRig(t, 0, 32<<10, smallMemoryFlag)
			m := server(r)
			r.write(rigKeys)
			reader := r.open(r.connect(m)).reading().watch(r.back(1), true)
			var conn *grpc.ClientConn
			var stopped []*checkedStream
			var watchers []*checkedWatcher
			for i := range streams {
				if i%streamsPerConn == 0 {
					conn = r.connect(m, grpc.WithInitialWindowSize(window), grpc.WithInitialConnWindowSize(window))
				}
				s := r.open(conn)
				s.resumes = true
				stopped, watchers = append(stopped, s), append(watchers, s.watch(r.back(1+i%2*past), true))
				limit := time.AfterFunc(deadline.Limit, func() { r.fail(context.DeadlineExceeded) })
				s.receive() // the watcher exists, or its connection was closed
				limit.Stop()
				r.write(putsBetween)
			}
			r.wantAll(reader)
			early := []int{0, streams/2 + 1, streams - 1}
			for _, i := range early {
				stopped[i].reading()
				r.wantAll(watchers[i])
			}
			r.compact()
			for i, s := range stopped {
				if !slices.Contains(early, i) {
					s.reading()
				}
			}
			r.wantAll(watchers...)
			for _, p := range append(r.Proxies, r.Members...) {
				usage, err := p.Usage()
				must(t, err)
				if t.Logf("the peak of %s was %d MiB", p.Name, usage.PeakBytes>>20); usage.PeakBytes > smallMemoryLimit {
					t.Errorf("that is above its limit of %d MiB", smallMemoryLimit>>20)
				}
			}
		})
	}
}
