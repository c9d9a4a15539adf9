package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func TestStatusOfAHundredNodesFitsAScreen(t *testing.T) {
	st := clusterStatus{&adminpb.ClusterStatusResponse{Quorum: true, SequencerNodeId: 50, MetaVoters: []uint64{7, 31, 50, 62, 88}}}
	for id := uint64(1); id <= 100; id++ {
		st.Nodes = append(st.Nodes, &adminpb.NodeStatus{NodeId: id, Name: fmt.Sprint("n", id), Role: "voter", Alive: id <= 90})
		if id > 90 {
			st.Problems = append(st.Problems, &adminpb.Problem{Kind: "node-down", NodeId: id})
		}
	}
	st.Problems = append(st.Problems, &adminpb.Problem{Kind: "disk-low", NodeId: 70, Message: "low on space"})
	text := func(all bool) string {
		var b strings.Builder
		st.printText(&output{w: &b}, all)
		return b.String()
	}
	short := text(false)
	for _, want := range []string{"90 of 100 up", "n7, n31, n50, n62, n88\n", "\nn50 ", "\nn100 ", "\nn70 ", "low on space", "80 more nodes and 7 similar problems"} {
		if !strings.Contains(short, want) || strings.Count(short, "\n") > 45 {
			t.Fatalf("want %q within 45 lines:\n%s", want, short)
		}
	}
	if all := text(true); strings.Count(all, "\nn") != 100 || strings.Count(all, "\n- ") != 11 {
		t.Errorf("--all leaves something out:\n%s", all)
	}
}

func TestStatusExplainsWhyIdleRangesHaveNoLeader(t *testing.T) {
	for _, c := range []struct {
		leaders, unavailable uint64
		quorum, idle         bool
	}{{0, 0, true, true}, {2, 0, true, false}, {1, 1, true, false}, {0, 0, false, false}} {
		st := clusterStatus{&adminpb.ClusterStatusResponse{Quorum: c.quorum, Ranges: 2, UnavailableRanges: c.unavailable, Nodes: []*adminpb.NodeStatus{{Leaders: &c.leaders}, {}}}}
		var b strings.Builder
		if st.printText(&output{w: &b}, false); strings.Contains(b.String(), "idle range") != c.idle {
			t.Errorf("%+v:\n%s", c, &b)
		}
	}
}
