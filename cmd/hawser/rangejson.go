package main

import (
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// rangeJSON has the keys in base64, as etcdctl's JSON does.
func rangeJSON(d *rangepb.RangeDescriptor) object {
	replica := func(r *rangepb.Replica) object { return fields(r, "node_id", "replica_id", "learner,omitempty") }
	return fields(d, "id=range_id", "start", "end", "epoch", "replica_set_version").with("replicas", each(d.GetReplicas(), replica))
}

// rangeInfoJSON adds the figures of one replica, whose node is 0 if none answered. "scrubbed" is the time since which
// all keys have passed a check, or null.
func rangeInfoJSON(r *adminpb.RangeInfo) object {
	return rangeJSON(r.GetDesc()).
		and(r, "active", "live_keys", "approximate_bytes", "resolved", "damaged,omitempty", "leader_node_id,omitempty", "figures_node_id").
		with("scrubbed", unixMsText(r.GetScrubbedUnixMs())).
		and(r, "reads_per_second,null", "writes_per_second,null", "rule")
}

// describedRangeJSON has null for Raft while the replica is not loaded.
func describedRangeJSON(resp *adminpb.DescribeRangeResponse) object {
	raft := fields(resp.Raft, "term", "leader_replica_id", "commit_index", "applied_index", "first_index", "last_index", "queued", "latches")
	return object{{"range", rangeInfoJSON(resp.Range)}, {"raft", nullUnless(resp.Raft != nil, raft)}}.and(resp, "explanations")
}

func splitJSON(s *adminpb.SplitRangeResponse) object {
	return object{{"left", rangeJSON(s.Left)}, {"right", rangeJSON(s.Right)}}
}
