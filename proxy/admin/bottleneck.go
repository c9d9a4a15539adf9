package admin

import (
	"fmt"

	"github.com/hawser-kv/hawser/internal/capacity/load"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// bottleneckOf adds the advice to the planner's finding, which may be nil.
func bottleneckOf(b *placementpb.Bottleneck) *adminpb.Bottleneck {
	if b == nil {
		return nil
	}
	return &adminpb.Bottleneck{NodeId: b.NodeId, Resource: b.Resource, Percent: b.Percent, Cause: b.Cause, RangeId: b.RangeId, Advice: adviceFor(b)}
}

func adviceFor(b *placementpb.Bottleneck) string {
	switch b.Cause {
	case load.CauseHotKey:
		return fmt.Sprintf("One key of range %d is hot, so more nodes would not help. `hawser top` shows it.", b.RangeId)
	case load.CauseSequentialKeys:
		return fmt.Sprintf("The keys of range %d are used in sequence, so more nodes would not help. Spread them over several prefixes.", b.RangeId)
	case load.CauseFewerRanges:
		return "Splitting the busy ranges would cost more CPU than it gains, for example because transactions would span them. Faster cores would help, and more nodes hardly would."
	case load.CausePlannerOff:
		return "The planner is off, so no range is split or moved. Run `hawser cluster set planner=on`."
	case load.CauseSpreading:
		return "Ranges are being split or moved to spread the load."
	}
	remedy := "faster cores"
	switch load.Resource(b.Resource) {
	case load.CPU:
		remedy = "more cores"
	case load.Disk:
		remedy = "faster disks"
	case load.Link:
		remedy = "faster links"
	}
	return fmt.Sprintf("More nodes or %s would help. Nodes help once they outnumber the replicas of a range.", remedy)
}
