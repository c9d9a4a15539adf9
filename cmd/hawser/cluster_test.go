package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func TestStatusCountsNoLearnerAsAVoter(t *testing.T) {
	st := clusterStatusOf(&adminpb.ClusterStatusResponse{
		Quorum: true, FailuresWanted: new(uint32(1)), Settings: &adminpb.ClusterSettings{},
		Nodes: []*adminpb.NodeStatus{{Role: "voter", Alive: true}, {Role: "voter", Alive: true}, {Role: "learner", Alive: true}},
	})
	var b strings.Builder
	if err := writeClusterStatus(&b, st, false); err != nil {
		t.Fatal(err)
	}
	if err := json.NewEncoder(&b).Encode(st); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"2 of 2 voters up, 1 learner,", "no node failure, but the settings ask for 1", `"failures_wanted":1`} {
		if !strings.Contains(b.String(), want) {
			t.Errorf("no %q in\n%s", want, &b)
		}
	}
}
