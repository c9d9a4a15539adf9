package main

import (
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// The JSON of the `range` commands. Keys are base64, as in etcdctl's JSON.
type (
	rangeJSON struct {
		ID                uint64        `json:"id"`
		Start             []byte        `json:"start"`
		End               []byte        `json:"end"`
		Epoch             uint64        `json:"epoch"`
		ReplicaSetVersion uint64        `json:"replica_set_version"`
		Replicas          []replicaJSON `json:"replicas"`
	}
	replicaJSON struct {
		NodeID    uint64 `json:"node_id"`
		ReplicaID uint64 `json:"replica_id"`
		Learner   bool   `json:"learner,omitempty"`
	}
	rangeInfoJSON struct {
		rangeJSON
		Active           bool   `json:"active"`
		LiveKeys         int64  `json:"live_keys"`
		ApproximateBytes uint64 `json:"approximate_bytes"`
		Resolved         int64  `json:"resolved"`
		Damaged          bool   `json:"damaged,omitempty"`
		// LeaderNodeID is 0 if nobody is known to lead the range.
		LeaderNodeID uint64 `json:"leader_node_id,omitempty"`
		// FiguresNodeID is the node whose replica the figures describe, 0 if none answered.
		FiguresNodeID uint64 `json:"figures_node_id"`
		// Scrubbed is the time since which all its keys have passed a check, or null.
		Scrubbed *string `json:"scrubbed"`
	}
	raftJSON struct {
		Term            uint64 `json:"term"`
		LeaderReplicaID uint64 `json:"leader_replica_id"`
		CommitIndex     uint64 `json:"commit_index"`
		AppliedIndex    uint64 `json:"applied_index"`
		FirstIndex      uint64 `json:"first_index"`
		LastIndex       uint64 `json:"last_index"`
		Queued          uint64 `json:"queued"`
		Latches         uint64 `json:"latches"`
	}
	listJSON struct {
		Revision int64           `json:"revision"`
		Ranges   []rangeInfoJSON `json:"ranges"`
	}
	describeJSON struct {
		Range rangeInfoJSON `json:"range"`
		// Raft is null while the replica is not loaded.
		Raft *raftJSON `json:"raft"`
	}
	splitJSON struct {
		Left  rangeJSON `json:"left"`
		Right rangeJSON `json:"right"`
	}
	splitsJSON struct {
		Splits []splitJSON `json:"splits"`
		// Existing are the keys that were boundaries already.
		Existing [][]byte `json:"existing"`
	}
)

func rangeOf(d *rangepb.RangeDescriptor) rangeJSON {
	r := rangeJSON{
		ID: d.GetRangeId(), Start: notNil(d.GetStart()), End: notNil(d.GetEnd()), Epoch: d.GetEpoch(),
		ReplicaSetVersion: d.GetReplicaSetVersion(), Replicas: []replicaJSON{},
	}
	for _, replica := range d.GetReplicas() {
		r.Replicas = append(r.Replicas, replicaJSON{NodeID: replica.GetNodeId(), ReplicaID: replica.GetReplicaId(), Learner: replica.GetLearner()})
	}
	return r
}

func rangeInfoOf(i *adminpb.RangeInfo) rangeInfoJSON {
	return rangeInfoJSON{
		rangeJSON: rangeOf(i.GetDesc()), Active: i.GetActive(), LiveKeys: i.GetLiveKeys(),
		ApproximateBytes: i.GetApproximateBytes(), Resolved: i.GetResolved(), Damaged: i.GetDamaged(), LeaderNodeID: i.GetLeaderNodeId(),
		FiguresNodeID: i.GetFiguresNodeId(), Scrubbed: unixMsText(i.GetScrubbedUnixMs()),
	}
}
