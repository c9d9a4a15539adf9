package raftgroup

import (
	"bytes"
	"testing"
)

// outage is a group of three whose third replica is down, with 512 KiB of log allowed in any case.
func outage(t *testing.T, limit *uint64) *network {
	disks := map[uint64]*disk{1: newDisk(t), 2: newDisk(t), 3: newDisk(t)}
	n := newNetworkOn(t, netGroup, disks, []uint64{1, 2, 3}, func(g *Group) {
		g.cut.maxLog, g.cut.limit = 512<<10, func() uint64 { return *limit }
	})
	t.Cleanup(n.close)
	n.elect(1)
	n.stabilize()
	n.nodes[3].down = true
	must(t, n.nodes[1].g.ReportUnreachable(3))
	return n
}

func (n *network) writeMiB(t *testing.T, leader uint64, mib int) {
	for range mib * 64 {
		must(t, n.nodes[leader].g.Propose(bytes.Repeat([]byte("x"), 16<<10)))
		n.stabilize()
	}
}

func (n *network) tickLeader(t *testing.T, leader uint64, ticks int) {
	for range ticks {
		must(t, n.nodes[leader].g.Tick())
		n.stabilize()
	}
}

func (n *network) wantShortLogs(t *testing.T, ids ...uint64) {
	t.Helper()
	for _, id := range ids {
		if got := n.nodes[id].g.Status().LogBytes; got > defaultKeepBytes+3*truncateBytes {
			t.Errorf("replica %d retains %d bytes", id, got)
		}
	}
}

func TestReturningReplicaGetsTheLogFromTheNextLeader(t *testing.T) {
	limit := uint64(8 << 20)
	n := outage(t, &limit)
	n.writeMiB(t, 1, 2)
	must(t, n.nodes[1].g.TransferLeader(2))
	n.stabilize()
	if !n.nodes[2].g.IsLeader() {
		t.Fatal("replica 2 did not take over")
	}
	n.writeMiB(t, 2, 2)

	n.nodes[3].down = false
	n.tickLeader(t, 2, defaultElection)
	n.checkAll(t)
	if n.snapshots != 0 {
		t.Errorf("%d snapshots for a replica that missed half of the limit", n.snapshots)
	}
	n.wantShortLogs(t, 1, 2) // without another write

	// Replica 3 may truncate once what it has applied is durable. Quiescence sees to that.
	for range defaultElection {
		if n.nodes[2].g.Sleep.Settled() {
			break
		}
		n.tickLeader(t, 2, 1)
	}
	n.nodes[2].g.Sleep.Begin()
	n.stabilize()
	n.wantShortLogs(t, 3)
}

func TestNoLogIsRetainedForAReplicaThatNeedsASnapshot(t *testing.T) {
	limit := uint64(2 << 20)
	n := outage(t, &limit)
	n.writeMiB(t, 1, 3)
	n.wantShortLogs(t, 1, 2)
	n.nodes[3].down = false
	n.tickLeader(t, 1, defaultElection)
	n.checkAll(t)
	if n.snapshots != 1 {
		t.Errorf("%d snapshots, want 1", n.snapshots)
	}
}

func TestIdleLogIsTruncatedWhenItsLimitFalls(t *testing.T) {
	limit := uint64(8 << 20)
	n := outage(t, &limit)
	n.writeMiB(t, 1, 2)
	limit = 0
	n.tickLeader(t, 1, 2)
	n.wantShortLogs(t, 1, 2)
}

func TestLogMayOutgrowItsLimitDuringASnapshot(t *testing.T) {
	limit := uint64(1)
	n := outage(t, &limit)
	n.writeMiB(t, 1, 1)
	n.nodes[3].down, n.nodes[3].stalled = false, true
	n.tickLeader(t, 1, 1)
	n.writeMiB(t, 1, 3)
	n.nodes[3].stalled = false
	n.nodes[3].installNow()
	n.writeMiB(t, 1, 1) // the snapshot has ended, and the replay has not
	n.tickLeader(t, 1, defaultElection)
	n.checkAll(t)
	if n.snapshots != 1 {
		t.Errorf("%d snapshots, want 1", n.snapshots)
	}
}

func TestDeposedLeaderRetainsItsLog(t *testing.T) {
	limit := uint64(8 << 20)
	n := outage(t, &limit)
	n.writeMiB(t, 1, 2)
	n.nodes[2].down = true
	for n.nodes[1].g.IsLeader() {
		n.tickLeader(t, 1, 1)
	}
	if got := n.nodes[1].g.Status().LogBytes; got < 2<<20 {
		t.Errorf("%d bytes are left of 2 MiB", got)
	}
}

func TestGroupWithALargeLogStaysAwake(t *testing.T) {
	limit := uint64(8 << 20)
	n := outage(t, &limit)
	n.writeMiB(t, 1, 2)
	settles := func() (settled bool) {
		for i := 0; i < 2*defaultElection && !settled; i++ {
			n.tickLeader(t, 1, 1)
			settled = n.nodes[1].g.Sleep.Settled()
		}
		return settled
	}
	if settles() {
		t.Error("it may sleep with a log that nothing could then truncate")
	}
	if limit = 0; !settles() {
		t.Error("it may not sleep after the truncation")
	}
}

func TestSplitOfASmallRangeShortensTheLogOfAnAbsentReplica(t *testing.T) {
	limit := uint64(lastingLimit)
	n := outage(t, &limit)
	n.writeMiB(t, 1, 1)
	limit = 1
	n.writeMiB(t, 1, 1)
	n.wantShortLogs(t, 1, 2)
}

func TestSplitDoesNotShortenTheLogOfAnAbsentReplica(t *testing.T) {
	limit := uint64(2 * lastingLimit)
	n := outage(t, &limit)
	n.writeMiB(t, 1, 1)
	limit = 1
	n.writeMiB(t, 1, 1)
	n.nodes[3].down = false
	n.tickLeader(t, 1, defaultElection)
	n.checkAll(t)
	if n.snapshots != 0 {
		t.Errorf("%d snapshots for a replica that left before the split", n.snapshots)
	}
	n.nodes[3].down = true
	n.writeMiB(t, 1, 2)
	n.wantShortLogs(t, 1, 2)
}
