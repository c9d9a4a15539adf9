package workbudget

import (
	"math"
	"slices"
	"testing"
	"time"
)

type fakeCPU struct {
	idle      float64
	contended bool
}

func (c fakeCPU) IdleCores() float64 { return c.idle }
func (c fakeCPU) CPUContended() bool { return c.contended }

func TestSharesFollowThePriorityAndTheLoad(t *testing.T) {
	engine, awaited, deferrable := (*Budget).ChargeEngine, (*Budget).ChargeAwaited, (*Budget).ChargeDeferrable
	for name, c := range map[string]struct {
		charge          func(*Budget, time.Duration) time.Duration
		cores           float64
		cpu             fakeCPU
		clients, repair bool
		tasks           int
		// want is the cores that all tasks get together.
		want float64
	}{
		"a flush on two idle cores":        {charge: engine, cores: 2, cpu: fakeCPU{idle: 2}, tasks: 1, want: 1.0 / 3},
		"a flush on a large idle machine":  {charge: engine, cores: 16, cpu: fakeCPU{idle: 5}, tasks: 1, want: 1},
		"a flush on a large busy machine":  {charge: engine, cores: 16, cpu: fakeCPU{idle: 4}, tasks: 1, want: 1.0 / 3},
		"a flush on a lone core":           {charge: engine, cores: 1, tasks: 1, want: 1.0 / 8},
		"flushes within a small quota":     {charge: engine, cores: 0.25, tasks: 2, want: 0.25 / 8},
		"a copy within an idle quota":      {charge: awaited, cores: 0.25, cpu: fakeCPU{idle: 0.2, contended: true}, tasks: 1, want: 0.2},
		"a check with spare CPU":           {charge: awaited, cores: 2, cpu: fakeCPU{idle: 0.5}, clients: true, tasks: 1, want: 1},
		"a check beside a neighbour":       {charge: awaited, cores: 2, cpu: fakeCPU{idle: 2, contended: true}, tasks: 1, want: 1.0 / 3},
		"many checks":                      {charge: awaited, cores: 2, tasks: 8, want: 2.0 / 3},
		"a move that is in nobody's way":   {charge: deferrable, cores: 2, tasks: 1, want: 1},
		"a move beside a neighbour":        {charge: deferrable, cores: 2, cpu: fakeCPU{contended: true}, tasks: 1, want: 1.0 / 3},
		"a move while clients wait":        {charge: deferrable, cores: 2, clients: true, tasks: 1, want: 1.0 / 4},
		"a move during a repair":           {charge: deferrable, cores: 2, repair: true, tasks: 1, want: 1.0 / 4},
		"many moves at their lowest share": {charge: deferrable, cores: 2, clients: true, repair: true, tasks: 8, want: 2.0 / 8},
	} {
		const slice, length = 200 * time.Microsecond, 5 * time.Second
		var now, worked time.Duration
		b := New(func() time.Duration { return now }, c.cpu, c.cores)
		for sliceEnds := make([]time.Duration, c.tasks); now < length; slices.Sort(sliceEnds) {
			now = sliceEnds[0]
			if c.clients {
				b.ClientWaited()
			}
			if c.repair {
				b.Repairing()
			}
			worked += slice
			sliceEnds[0] = now + c.charge(b, slice) + slice
		}
		if got := float64(worked) / float64(now); math.Abs(got/c.want-1) > 0.02 {
			t.Errorf("%s: %.3f cores, want %.3f", name, got, c.want)
		}
	}
}

func TestAStallLeavesNoLastingDebt(t *testing.T) {
	now := time.Hour
	b := New(func() time.Duration { return now }, fakeCPU{}, 2)
	b.ClientWaited()
	if rest := b.ChargeDeferrable(time.Hour); rest != maxDeferral {
		t.Errorf("a rest of %v after a stall", rest)
	}
	now += maxDeferral + time.Millisecond
	if rest := b.ChargeDeferrable(time.Millisecond); rest != 3*time.Millisecond {
		t.Errorf("the next rest is %v", rest)
	}
	if now += memory; b.ChargeDeferrable(time.Millisecond) != 0 {
		t.Error("work still yields to a client that waited long ago")
	}
}

func TestASecondCoreIsTakenOnlyIfNothingWaits(t *testing.T) {
	now := func() time.Duration { return time.Hour }
	for cpu, want := range map[fakeCPU]bool{{idle: 2}: true, {idle: 1}: false, {idle: 8, contended: true}: false} {
		if got := New(now, cpu, 16).SpareCore(); got != want {
			t.Errorf("%+v: got %t", cpu, got)
		}
	}
	for _, wait := range []func(*Budget){(*Budget).ClientWaited, (*Budget).Repairing} {
		b := New(now, fakeCPU{idle: 8}, 16)
		wait(b)
		if b.SpareCore() {
			t.Error("a core is spare while a client or a repair waits")
		}
	}
}
