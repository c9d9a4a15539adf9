package integration

import (
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func isHealthy(st *adminpb.ClusterStatusResponse) bool { return st.Health == "healthy" }

// lacksAVoter reports whether too few voters are the only problem, and whether its advice names the learner.
func lacksAVoter(learner uint64) func(*adminpb.ClusterStatusResponse) bool {
	return func(st *adminpb.ClusterStatusResponse) bool {
		return st.Health == "degraded" && st.FailuresSurvived < st.GetFailuresWanted() && st.UnderReplicatedRanges == st.Ranges &&
			len(st.Problems) == 1 && st.Problems[0].Kind == "too-few-voters" && st.Problems[0].NodeId == learner
	}
}

func TestStatusIsDegradedUntilALostVoterIsReplaced(t *testing.T) {
	t.Parallel()
	e := startElastic(t, 3, testcluster.Options{Configure: threeReplicas})
	e.awaitStatus("three voters", isHealthy)
	dead := idOf(e.Nodes[2])
	e.Nodes[2].Kill()
	e.remove(dead)
	e.awaitStatus("two voters", lacksAVoter(0))
	learner := idOf(e.add(true))
	e.awaitStatus("two voters and a learner", lacksAVoter(learner))
	e.retry("promote", rpctypes.ErrMemberLearnerNotReady, func() error { return second(e.via.MemberPromote(t.Context(), learner)) })
	e.awaitStatus("the promotion", isHealthy)
}

func TestStatusRemembersThatALoneMemberHasHadOthers(t *testing.T) {
	t.Parallel()
	e := startElastic(t, 1, testcluster.Options{})
	e.awaitStatus("the founder", isHealthy)
	added := []*testcluster.Node{e.grow(), e.grow()}
	e.awaitStatus("three voters", isHealthy)
	for _, n := range added {
		e.retire(n)
	}
	e.Nodes[0].Close()
	e.Nodes[0].Restart()
	e.awaitStatus("one voter", lacksAVoter(0))
	must(t)(e.admin().SetSettings(t.Context(), &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{Replicas: new(uint32(1))}}))
	e.awaitStatus("replicas=1", isHealthy)
}

func TestOneReplicaNeedsConsentOnceThereIsData(t *testing.T) {
	t.Parallel()
	e := startElastic(t, 3, testcluster.Options{})
	set := func(replicas uint32, allow bool) error {
		_, err := e.admin().SetSettings(bounded(t), &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{Replicas: &replicas}, AllowSingleCopy: allow})
		return err
	}
	must(t)(nil, set(1, false))
	must(t)(nil, set(3, false))
	must(t)(e.via.Put(bounded(t), "k", "v"))
	if err := set(1, false); !risk.Needs(err, risk.AllowSingleCopy) {
		t.Errorf("without consent: %v", err)
	}
	if got, err := e.admin().GetSettings(bounded(t), &adminpb.GetSettingsRequest{}); err != nil || got.Settings.GetReplicas() != 3 {
		t.Errorf("after the refusal: %v, %v", got, err)
	}
	must(t)(nil, set(2, false))
	must(t)(nil, set(1, true))
	must(t)(nil, set(1, false))
}

// Helm scales down in this way.
func TestFiveMembersThatShrinkToThreeStayHealthy(t *testing.T) {
	t.Parallel()
	e := startElastic(t, 5, testcluster.Options{})
	e.awaitStatus("five voters", isHealthy)
	e.retire(e.Nodes[4])
	e.awaitStatus("four voters", lacksAVoter(0))
	e.retire(e.Nodes[3])
	e.awaitStatus("three voters", isHealthy)
}
