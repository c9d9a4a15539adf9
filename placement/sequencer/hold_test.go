package sequencer

import (
	"runtime"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// holdMeter drives a model as placement.Service does, and times each call that needs the lock.
type holdMeter struct {
	*elasticModel
	longest time.Duration
}

func (m *holdMeter) hold(call func()) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	start := m.threadTime()
	call()
	m.longest = max(m.longest, m.threadTime()-start)
}

// threadTime is CPU time, which does not depend on what else the machine does.
func (m *holdMeter) threadTime() time.Duration {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &now); err != nil {
		m.t.Fatal(err)
	}
	return time.Duration(now.Nano())
}

func (m *holdMeter) work() {
	for again := true; again; again = m.seq.ReconcileDue() {
		if m.seq.ReconcileDue() {
			m.hold(func() { m.seq.Reconcile(m.progress(m.metaGroup), false) })
		}
		for m.hold(func() { m.beginTask() }); m.task != nil; m.hold(func() { m.beginTask() }) {
			m.task.Run()
			m.hold(func() { m.seq.Control().Tasks.Finish(m.task) })
			m.task = nil
		}
	}
	m.settle()
}

func (m *holdMeter) ticks(n int) {
	for range n {
		m.hold(m.seq.Tick)
		m.work()
	}
}

func (m *holdMeter) receive(msg *placementpb.ToSequencer) {
	m.hold(func() { m.send(1, msg) })
	m.work()
}

func (m *holdMeter) request(r *placementpb.PlacementRequest) {
	m.receive(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Placement{Placement: r}})
}

// BenchmarkLockHold reports for how long one call can keep grants waiting at 10,000 ranges: the
// longest call of an iteration, as the median over all iterations.
func BenchmarkLockHold(b *testing.B) {
	const ranges, ticksPerStep = 10_000, 50
	for _, c := range []struct {
		name            string
		nodes, replicas int
		iterate         func(*holdMeter)
	}{
		{"idle step", 5, 5, func(m *holdMeter) { m.ticks(ticksPerStep) }},
		{"rebalance step", 6, 3, func(m *holdMeter) {
			m.request(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_REBALANCE})
			m.ticks(ticksPerStep / 2)
		}},
		{"scan for a new member", 3, 5, func(m *holdMeter) {
			if m.state.Members().Get(4) == nil {
				m.tasksTaken = false
				m.addLearner(4)
				m.reportStores(10 * mib)
				m.takeTasks()
			}
			m.down[3] = !m.down[3]
			m.ticks(1)
		}},
		{"dry run", 6, 3, func(m *holdMeter) {
			m.request(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_PLAN})
		}},
		{"status with ranges", 5, 5, func(m *holdMeter) { m.request(&placementpb.PlacementRequest{WithRanges: true}) }},
		{"drain", 6, 3, func(m *holdMeter) {
			m.request(&placementpb.PlacementRequest{Action: actionDrain, NodeId: 3})
			m.request(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_UNDRAIN, NodeId: 3})
		}},
		{"report of 1000 changed ranges", 5, 5, func(m *holdMeter) {
			m.request(&placementpb.PlacementRequest{}) // a snapshot shares every row
			report := &placementpb.StoreReport{DiskFree: 1 << 40}
			for id := uint64(1); id <= 1000; id++ {
				report.Ranges = append(report.Ranges, &placementpb.RangeStats{RangeId: id, Epoch: 1, Bytes: m.rng.Uint64N(mib), WritesPerSecond: 1})
			}
			m.receive(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_StoreReport{StoreReport: report}})
		}},
	} {
		b.Run(c.name, func(b *testing.B) {
			m := &holdMeter{elasticModel: newElasticModel(b, 1, c.nodes, c.replicas, ranges)}
			m.deaf = true
			m.takeTasks()
			m.reportStores(10 * mib)
			var holds []time.Duration
			for b.Loop() {
				m.longest = 0
				c.iterate(m)
				holds = append(holds, m.longest)
			}
			slices.Sort(holds)
			b.ReportMetric(float64(holds[len(holds)/2].Nanoseconds())/1000, "µs/hold")
		})
	}
}
