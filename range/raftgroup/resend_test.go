package raftgroup

import (
	"bytes"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// probeAfterLargeEntry has replicas 1 and 2 apply an entry that 3 misses, and the leader probe 3.
func probeAfterLargeEntry(n *network, data []byte) {
	leader := n.nodes[1]
	n.nodes[3].down = true
	must(n.t, leader.g.Propose(data))
	n.stabilize()
	must(n.t, leader.g.ReportUnreachable(3))
	if tail := leader.g.log.TailBytes(); tail >= largeEntryBytes {
		n.t.Fatalf("the log still has %d bytes in memory", tail)
	}
}

// resends steps heartbeat responses of replica 3, and returns the entries that the leader sends it for them.
func resends(n *network, responses int) (entries []*raftpb.Entry) {
	leader := n.nodes[1]
	for range responses {
		must(n.t, leader.g.Step(&raftpb.Message{
			Type: raftpb.MsgHeartbeatResp.Enum(), From: new(uint64(3)), To: new(uint64(1)), Term: new(leader.g.Term()),
		}))
	}
	work, _ := leader.ready()
	for _, m := range work.Send {
		if m.GetTo() == 3 {
			entries = append(entries, m.GetEntries()...)
		}
	}
	n.msgs = nil
	return entries
}

func TestLargeEntryIsReadOnceForAllProbes(t *testing.T) {
	n := newNetwork(t, 1, 2, 3)
	defer n.close()
	n.elect(1)
	n.stabilize()
	leader := n.nodes[1]
	for _, filler := range []string{"a", "b"} {
		data := bytes.Repeat([]byte(filler), largeEntryBytes)
		probeAfterLargeEntry(n, data)

		const responses = 3
		entries := resends(n, responses)
		must(t, leader.g.Tick())
		entries = append(entries, resends(n, responses)...)
		copies := map[*raftpb.Entry]bool{}
		for _, e := range entries {
			copies[e] = true
		}
		if len(entries) != 2*responses || len(copies) != 1 {
			t.Fatalf("%d appends have %d copies of the entry", len(entries), len(copies))
		}
		if !bytes.Contains(entries[0].GetData(), data) {
			t.Fatalf("entry %d lacks the proposal of %q", entries[0].GetIndex(), filler)
		}

		n.nodes[3].down = false
		must(t, leader.g.Tick())
		n.stabilize()
		n.checkAll(t)
	}

	for range resentTicks + 1 {
		must(t, leader.g.Tick())
		n.stabilize()
	}
	if kept := len(leader.g.resent.entries); kept != 0 {
		t.Errorf("%d entries stay in memory although nobody needs them", kept)
	}
}

func TestResendCacheKeepsOnlyAFewLargeEntries(t *testing.T) {
	var c resendCache
	data := make([]byte, largeEntryBytes)
	for index := range uint64(maxResent + 1) {
		c.offer(&raftpb.Entry{Index: &index, Data: data})
	}
	c.offer(&raftpb.Entry{Index: new(uint64(100)), Data: data[1:]})
	if c.get(0) != nil || c.get(100) != nil || c.get(1) == nil || c.get(maxResent) == nil {
		t.Errorf("it has %d entries, from %d on", len(c.entries), c.entries[0].entry.GetIndex())
	}
}
