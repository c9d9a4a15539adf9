package main

import (
	"testing"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func TestNoWorkingMemberIsRemovedInFavourOfAnAbsentPod(t *testing.T) {
	p := podMembers{absent: 1, surplus: []podMember{{&adminpb.NodeStatus{Role: "voter", Alive: true}, 3}}}
	if p.checkRemoval() == nil {
		t.Error("a working member may be removed")
	}
	p.surplus[0].Alive = false
	if err := p.checkRemoval(); err != nil {
		t.Errorf("a dead member may not be removed: %v", err)
	}
}
