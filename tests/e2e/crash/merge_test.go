package crash

import (
	"errors"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// A merge needs a report from every node, also from one that reaches the sequencer only by a relay.
func TestRangesMergeWhileALinkIsCut(t *testing.T) {
	if os.Getenv("HAWSER_CRASH_FAULTS") == "" {
		t.Skip("make crash runs it")
	}
	network, err := processes.NewNetwork(3)
	if errors.Is(err, processes.ErrNoNetwork) {
		t.Skip(err)
	}
	must(t, err)
	t.Cleanup(network.Close)
	c := processes.Run(t, k3sOptions(t, network, 2*time.Second))
	w := startLinkLoad(t, c)
	sequencer := slices.Index(c.Members, leader(&campaign{T: t, cluster: c})[0])
	other := (sequencer + 1) % 3
	must(t, errors.Join(network.Cut(sequencer, other), network.Cut(other, sequencer)))
	w.progress()

	admin := adminpb.NewAdminClient(c.Client(t, c.Members[other]).ActiveConnection())
	list, err := admin.ListRanges(within(t), &adminpb.ListRangesRequest{})
	must(t, err)
	for _, right := range list.Ranges[1:] {
		await(t, "a merge", func() bool {
			p, _ := admin.MergeRange(within(t), &adminpb.MergeRangeRequest{RangeId: list.Ranges[0].Desc.RangeId, RightRangeId: right.Desc.RangeId})
			return p.GetState() == adminpb.JobProgress_STATE_DONE
		})
		w.progress()
	}
	w.finish()
	if list, err = admin.ListRanges(within(t), &adminpb.ListRangesRequest{}); err != nil || len(list.Ranges) != 1 {
		t.Errorf("%d ranges are left: %v", len(list.GetRanges()), err)
	}
}
