package peernet

import (
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// lastWait is a meter that keeps the newest sample.
type lastWait struct {
	cpuWait  time.Duration
	distance bool
	wait     atomic.Int64
}

func (m *lastWait) Delivered(_ uint64, _ int, wait, _ time.Duration) (waited, distance bool) {
	m.wait.Store(int64(wait))
	return false, m.distance
}

func (m *lastWait) CPUWait() time.Duration { return m.cpuWait }

// carryLate copies one direction of a connection as a relay does: it reads at once, and holds the bytes for a time.
func carryLate(to, from net.Conn, delay *atomic.Int64) {
	type chunk struct {
		data []byte
		due  time.Time
	}
	chunks := make(chan chunk, 64)
	go func() {
		defer close(chunks)
		for {
			b := make([]byte, 64<<10)
			n, err := from.Read(b)
			if err != nil {
				return
			}
			chunks <- chunk{b[:n], time.Now().Add(time.Duration(delay.Load()))}
		}
	}()
	for c := range chunks {
		<-time.After(time.Until(c.due))
		_, _ = to.Write(c.data)
	}
}

func TestMarksMeasureOnlyTheQueueOnTheWayOut(t *testing.T) {
	const distance, queue = 75 * time.Millisecond, 300 * time.Millisecond
	for name, c := range map[string]struct {
		out, back, peerCPUWait time.Duration
		want                   time.Duration
	}{
		"distance":                {},
		"a queue on the way out":  {out: queue, want: queue},
		"a queue on the way back": {back: queue},
		"a peer short of CPU":     {out: queue, peerCPUWait: queue / 2},
	} {
		bubble.Test(t, func(t *testing.T) {
			here, nearEnd := net.Pipe()
			farEnd, there := net.Pipe()
			sender, receiver, meter := newSession(here, &lastWait{}), newSession(there, &lastWait{}), &lastWait{}
			sender.marks.meter, sender.marks.peer = meter, 2
			receiver.marks.meter = &lastWait{cpuWait: c.peerCPUWait}
			var out, back atomic.Int64
			var running sync.WaitGroup
			defer running.Wait()
			defer sender.Close()
			defer receiver.Close()
			running.Go(func() { carryLate(farEnd, nearEnd, &out) })
			running.Go(func() { carryLate(nearEnd, farEnd, &back) })
			running.Go(func() { _, _ = io.Copy(io.Discard, sender) })
			running.Go(func() { _, _ = io.Copy(io.Discard, receiver) })
			send := func(size int, outDelay, backDelay time.Duration) {
				out.Store(int64(outDelay))
				back.Store(int64(backDelay))
				if _, err := sender.Write(make([]byte, size)); err != nil {
					t.Fatal(err)
				}
			}

			send(1, distance, distance)
			<-time.After(time.Second)
			meter.wait.Store(-1)
			send(markBytes, distance+c.out, distance+c.back)
			<-time.After(2*distance + queue/2)
			if got, want := Overdue(sender), min(c.out+c.back, queue/2); got != want {
				t.Errorf("%s: overdue by %v, want %v", name, got, want)
			}
			<-time.After(time.Second)
			if got := time.Duration(meter.wait.Load()); got < 0 || (got-c.want).Abs() > time.Millisecond || Overdue(sender) != 0 {
				t.Errorf("%s: the bytes waited for %v, want %v; overdue by %v", name, got, c.want, Overdue(sender))
			}
		})
	}
}

func TestABurstHasManyMarksOnlyWhileBytesWait(t *testing.T) {
	const burst = 32 * burstBytes
	for waited, want := range map[bool]int{false: 1, true: 32} {
		m := marks{peer: 2, waited: waited}
		for position := uint64(markBytes); position <= burst; position += markBytes {
			m.next(time.Second, position)
		}
		if len(m.pending) != want {
			t.Errorf("bytes have waited: %t; the burst has %d marks, want %d", waited, len(m.pending), want)
		}
	}
}

func TestDistanceBecomesTheNewBase(t *testing.T) {
	const rise = 38 * time.Millisecond
	for distance, want := range map[bool]time.Duration{false: rise, true: 0} {
		bubble.Test(t, func(t *testing.T) {
			meter := &lastWait{distance: distance}
			m := marks{meter: meter, peer: 2}
			for i, late := range []time.Duration{0, rise, rise} {
				position := uint64(i+1) * markBytes
				m.next(background.Uptime(), position)
				<-time.After(2*time.Millisecond + late)
				m.acknowledged(position)
				m.noticed(answerFlag | millisField(late))
				<-time.After(minMarkGap)
			}
			if got := time.Duration(meter.wait.Load()); got != want {
				t.Errorf("distance %t: the last bytes waited for %v, want %v", distance, got, want)
			}
		})
	}
}

func TestTransitTimeSurvivesTheOverflowOfTheClock(t *testing.T) {
	var m marks
	const offset, overflow = 1000 * time.Hour, 1 << millisBits * time.Millisecond
	for _, sent := range []time.Duration{overflow - time.Second, overflow + time.Second} {
		now := sent + offset
		if wait := m.transit.excess(now, m.unwrap(now-millisOf(millisField(sent)))); wait != 0 {
			t.Errorf("a mark sent at %v has waited for %v", sent, wait)
		}
	}
}

func (*lastWait) LongestCPUWait() time.Duration { return 0 }
