package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func TestStatusCountsNoLearnerAsAVoter(t *testing.T) {
	st := clusterStatus{&adminpb.ClusterStatusResponse{
		Quorum: true, FailuresWanted: new(uint32(1)), Settings: &adminpb.ClusterSettings{},
		Nodes: []*adminpb.NodeStatus{{Role: "voter", Alive: true}, {Role: "voter", Alive: true}, {Role: "learner", Alive: true}},
	}}
	var b strings.Builder
	st.printText(&output{w: &b}, false)
	if err := json.NewEncoder(&b).Encode(st.json()); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"2 of 2 voters up, 1 learner,", "no node failure (meta group 0, ranges 0), but the settings ask for 1", `"failures_wanted":1`} {
		if !strings.Contains(b.String(), want) {
			t.Errorf("no %q in\n%s", want, &b)
		}
	}
}

func TestStatusNamesTheOnlyZone(t *testing.T) {
	for second, named := range map[string]bool{"a": true, "b": false, "": false} {
		var b strings.Builder
		st := clusterStatus{&adminpb.ClusterStatusResponse{Quorum: true, Nodes: []*adminpb.NodeStatus{{NodeId: 1, Zone: "a"}, {NodeId: 2, Zone: second}}}}
		if st.printText(&output{w: &b}, true); strings.Contains(b.String(), `loss of zone "a"`) != named {
			t.Errorf("with the zones a and %q:\n%s", second, b.String())
		}
	}
}
