package follow

import (
	"testing"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestAMembersShareOfALoad(t *testing.T) {
	const gib, reserve = 1 << 30, 256 << 20
	for name, c := range map[string]struct {
		// takes has the GiB that each member has beside its reserve, or -1 before its first report.
		takes        []int64
		ruleReplicas uint32
		// share is that of the first member in a load of 10 GiB, or -1 if that is refused.
		share int64
	}{
		"six that fit 70% each":      {[]int64{7, 7, 7, 7, 7, 7}, 3, 5},
		"six that fit 40% each":      {[]int64{4, 4, 4, 4, 4, 4}, 3, -1},
		"a rule with fewer replicas": {[]int64{4, 4, 4, 4, 4}, 2, 4},
		"one large disk":             {[]int64{100, 4, 4, 4}, 3, -1},
		"fewer nodes than replicas":  {[]int64{11}, 3, 10},
		"no reports yet":             {[]int64{-1, -1, -1}, 3, 10},
	} {
		status := &placementpb.PlacementStatus{Replicas: 3, Rules: []*placementpb.RuleStatus{{Rule: &placementpb.Rule{Replicas: c.ruleReplicas}}}}
		for i, takes := range c.takes {
			st := &placementpb.StoreStatus{NodeId: uint64(i + 1)}
			if takes >= 0 {
				st.DiskFree = uint64(takes*gib + reserve)
			}
			status.Stores = append(status.Stores, st)
		}
		if share, err := shareOf(status, 1, 10*gib); (err != nil) != (c.share < 0) || err == nil && share != c.share*gib {
			t.Errorf("%s: the share is %d MiB: %v", name, share>>20, err)
		}
	}
}

func TestALoadKeepsThePaceOfTheFullestMemberWhileReplicasMove(t *testing.T) {
	const mib = 1 << 20
	status := &placementpb.PlacementStatus{}
	for replicas, spare := range []uint64{30, 300, 3000} {
		status.Stores = append(status.Stores, &placementpb.StoreStatus{Replicas: uint64(replicas), DiskUsed: 1 << 30, DiskFree: (256 + spare) * mib})
	}
	var pace loadPace
	moving := []*placementpb.PlacementJob{{Kind: placementpb.PlacementJob_KIND_MOVE}}
	for i, step := range []struct {
		jobs []*placementpb.PlacementJob
		want int64
	}{{nil, 0}, {moving, 10 * mib}, {nil, 10 * mib}, {nil, 0}} {
		status.Jobs = step.jobs
		if pace.observe(status, time.Unix(int64(40*i), 0)); pace.rate != step.want {
			t.Errorf("step %d: the rate is %d, want %d", i, pace.rate, step.want)
		}
	}
}
