// Package census derives from the replicated state how many voters a cluster has had, and how often a member has started.
package census

import "github.com/hawser-kv/hawser/proto/placementpb"

// This file tells how many voting members a cluster has had. The status holds a cluster with
// replicas=auto to that number.

// PeakVoters returns the most voting members that a cluster is known to have had. One that was added but has
// never started does not count.
func PeakVoters(members *placementpb.NodeList) int {
	present := 0
	for _, n := range members.GetNodes() {
		if n.Role == placementpb.MemberRole_MEMBER_ROLE_VOTER && (n.Started() || members.Generation() == 0) {
			present++
		}
	}
	former := int(members.GetHeader().GetFormerVoters())
	if former == 0 && len(members.GetHeader().GetRemoved()) > 0 {
		former = 2 // An earlier release has removed a member, and recorded no number.
	}
	return max(present, former)
}
