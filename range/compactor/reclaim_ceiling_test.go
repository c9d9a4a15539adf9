package compactor

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

type fakeProcess struct {
	sync.Mutex
	used, fragments, heap int64
}

func (p *fakeProcess) Native() int64 { p.Lock(); defer p.Unlock(); return p.used + p.fragments }

func (p *fakeProcess) TrimNative() { p.Lock(); defer p.Unlock(); p.fragments = 0 }

func (p *fakeProcess) LimitHeap(bytes int64) { p.Lock(); defer p.Unlock(); p.heap = bytes }

func TestHeapGivesWayToNativeMemory(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g, p := background.NewGroup(background.System{}), &fakeProcess{}
		defer g.Wait()
		defer g.Stop()
		MemoryCeiling{Process: p, Limit: 1000, Heap: 500}.Start(g)
		for _, step := range []struct{ used, fragments, wantHeap, wantFragments int64 }{
			{300, 50, 500, 50}, {300, 200, 500, 0}, {550, 0, 350, 0}, {2000, 0, 250, 0}, {300, 0, 500, 0},
		} {
			p.Lock()
			p.used, p.fragments = step.used, step.fragments
			p.Unlock()
			<-time.After(trimLooks * ceilingInterval)
			synctest.Wait()
			if p.heap != step.wantHeap || p.fragments != step.wantFragments {
				t.Errorf("%+v: a heap of %d and fragments of %d", step, p.heap, p.fragments)
			}
		}
	})
}
