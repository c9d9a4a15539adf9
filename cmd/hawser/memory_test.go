package main

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"
)

// heapGoal is the size of the heap at which Go collects next.
func heapGoal() uint64 {
	runtime.GC()
	goal := []metrics.Sample{{Name: "/gc/heap/goal:bytes"}}
	metrics.Read(goal)
	return goal[0].Value.Uint64()
}

func TestBallastLetsHeapGrow(t *testing.T) {
	for _, c := range []struct {
		name    string
		environ []string
		least   uint64 // of growth of the goal
		most    uint64
	}{
		{"alone", nil, 2*ballastBytes - 8<<20, 3 * ballastBytes},
		{"GOGC is set", []string{"GOGC=50"}, 0, ballastBytes},
		{"GOMEMLIMIT is set", []string{"GOMEMLIMIT=1GiB"}, 0, ballastBytes},
	} {
		t.Run(c.name, func(t *testing.T) {
			before := heapGoal()
			release := holdBallast(c.environ)
			grown := int64(heapGoal()) - int64(before)
			release()
			if uint64(max(grown, 0)) < c.least || uint64(max(grown, 0)) > c.most {
				t.Errorf("the heap may grow by %d bytes more, want %d to %d", grown, c.least, c.most)
			}
		})
	}
}

func TestIdleHeapGrowsLessUnlessTheEnvironmentSetsTheCollector(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(busyGCPercent))
	defer holdBallast(nil)()
	for _, environ := range [][]string{nil, {"GOGC=100"}} {
		heap := processHeap{environ}
		heap.SetIdle(true)
		heap.Trim()
		idle := heapGoal()
		heap.SetIdle(false)
		if busy := heapGoal(); (busy > idle+ballastBytes/2) != (environ == nil) {
			t.Errorf("%q: the heap may grow to %d bytes when idle, and to %d when busy", environ, idle, busy)
		}
	}
}
