package node

import (
	"runtime"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/internal/background"
)

// A tick may begin work on the engine while the node stops. The race detector
// reports it if the node waits for such work before the ticks have ended.
func TestCloseWaitsForTheWorkOfTheLastTick(t *testing.T) {
	const jobs = 5000
	n, err := Start(t.Context(), testConfig(vfs.NewMem()))
	if err != nil {
		t.Fatal(err)
	}
	var finished atomic.Int64
	running := make(chan struct{})
	n.tasks.Go(func(*background.Task) {
		close(running)
		<-n.stopping
		for range jobs {
			begun := make(chan struct{})
			n.core.peers.Background(func() {
				close(begun)
				runtime.Gosched()
				finished.Add(1)
			})
			<-begun
			runtime.Gosched()
		}
	})
	<-running
	if err := n.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := finished.Load(); got != jobs {
		t.Errorf("Close returned after %d of %d jobs", got, jobs)
	}
}
