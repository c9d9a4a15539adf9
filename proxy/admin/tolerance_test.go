package admin

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	dto "github.com/prometheus/client_model/go"

	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const auto = placementpb.AutoReplicas

// settledView has so many voters, and a range with as many replicas as they allow. If former is not 0,
// the cluster had that many voters before a removal.
func settledView(voters, replicas, former int) *clusterView {
	ids := []uint64{1, 2, 3, 4, 5, 6, 7}[:voters]
	v := healthyView(voters, replicas, ids[:min(voters, replicas)])
	v.metaVoters = ids[:min(voters, placementpb.MaxMetaVoters)]
	if former > 0 {
		v.nodes.Header = &placementpb.MembershipHeader{Generation: 2, Replicas: uint32(replicas), FormerVoters: uint32(former), Removed: []uint64{99}}
	}
	return v
}

func withLearner(v *clusterView, autoPromote bool) *clusterView {
	const id = 0xab
	v.nodes.Nodes = append(v.nodes.Nodes, &placementpb.Node{
		NodeId: id, Name: "$(learner)", Incarnation: []byte{1}, Role: placementpb.MemberRole_MEMBER_ROLE_LEARNER, AutoPromote: autoPromote,
	})
	v.loads[id] = &placementpb.NodeLoad{}
	return v
}

func summaryOf(st *adminpb.ClusterStatusResponse) string {
	text := fmt.Sprintf("%s %d/%d under=%d", st.Health, st.FailuresSurvived, st.GetFailuresWanted(), st.UnderReplicatedRanges)
	for _, p := range st.Problems {
		text += fmt.Sprintf(" %s (%s)", p.Kind, p.Command)
	}
	return text
}

func TestStatusComparesToleranceWithTheSettings(t *testing.T) {
	const add = " under=1 too-few-voters (etcdctl member add NAME --learner --peer-urls=URL)"
	changed := func(v *clusterView, change func(*clusterView)) *clusterView {
		change(v)
		return v
	}
	unrecorded := func(v *clusterView) { v.nodes.Header.FormerVoters = 0 }
	askedForFive := func(v *clusterView) { v.planner.Settings = &placementpb.Settings{AskedReplicas: new(uint32(5))} }
	for name, tc := range map[string]struct {
		view *clusterView
		want string
	}{
		"founded with one":               {settledView(1, auto, 0), "healthy 0/0 under=0"},
		"founded with one, replicas=3":   {settledView(1, 3, 0), "degraded 0/1" + add},
		"one that has had a learner":     {settledView(1, auto, 1), "healthy 0/0 under=0"},
		"one with a learner":             {withLearner(settledView(1, auto, 0), false), "healthy 0/0 under=0"},
		"one that has moved":             {settledView(1, auto, 2), "healthy 0/0 under=0"},
		"founded with two":               {settledView(2, auto, 0), "degraded 0/1" + add},
		"founded with three":             {settledView(3, auto, 0), "healthy 1/1 under=0"},
		"founded with four":              {settledView(4, auto, 0), "healthy 1/1 under=0"},
		"three less one":                 {settledView(2, auto, 3), "degraded 0/1" + add},
		"three less one, replicas=3":     {settledView(2, 3, 3), "degraded 0/1" + add},
		"three less one, replicas=2":     {settledView(2, 2, 3), "healthy 0/0 under=0"},
		"three less two":                 {settledView(1, auto, 3), "degraded 0/1" + add},
		"three less two, replicas=1":     {settledView(1, 1, 3), "healthy 0/0 under=0"},
		"shrunk by an earlier release":   {changed(settledView(1, 3, 3), unrecorded), "degraded 0/1" + add},
		"four less one":                  {settledView(3, auto, 4), "healthy 1/1 under=0"},
		"five less one":                  {settledView(4, auto, 5), "degraded 1/2" + add},
		"five less two":                  {settledView(3, auto, 5), "degraded 1/2" + add},
		"five less two, replicas=3":      {settledView(3, 3, 5), "healthy 1/1 under=0"},
		"seven less two":                 {settledView(5, auto, 7), "healthy 2/2 under=0"},
		"three with replicas=4":          {settledView(3, 4, 0), "healthy 1/1 under=0"},
		"three with replicas=5":          {changed(settledView(3, 5, 0), askedForFive), "degraded 1/2" + add},
		"three with replicas=7":          {settledView(3, 7, 0), "degraded 1/2" + add},
		"the meta group limits seven":    {settledView(7, 7, 0), "healthy 2/2 under=0"},
		"a learner is no voter":          {withLearner(settledView(2, 3, 3), false), "degraded 0/1 under=1 too-few-voters (etcdctl member promote ab)"},
		"a learner that promotes itself": {withLearner(settledView(2, 3, 3), true), "degraded 0/1 under=1 too-few-voters (hawser job list)"},
		"a learner that is down": {changed(withLearner(settledView(2, 3, 3), false), func(v *clusterView) { delete(v.loads, 0xab) }),
			"degraded 0/1 under=1 node-down (hawser node remove ab) too-few-voters (hawser node list)"},
		"a spare learner": {withLearner(settledView(3, 3, 0), false), "healthy 1/1 under=0"},
		"a drained spare": {changed(settledView(4, 3, 0), func(v *clusterView) { v.nodes.Get(4).Draining = true }), "healthy 1/1 under=0"},
		"a meta vote is missing": {changed(settledView(3, 3, 0), func(v *clusterView) { v.metaVoters = v.metaVoters[:2] }),
			"degraded 0/1 under=0 meta-under-replicated (hawser job list)"},
	} {
		st := tc.view.status()
		if got := summaryOf(st); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
		registry := prometheus.NewRegistry()
		registry.MustRegister(logging.Collector(func(out logging.Samples) { tc.view.collect(out, st) }))
		families, err := registry.Gather()
		for _, want := range []string{"hawser_cluster_failures_wanted", "hawser_cluster_members"} {
			if !slices.ContainsFunc(families, func(f *dto.MetricFamily) bool { return f.GetName() == want }) {
				t.Errorf("%s: no metric %s: %v", name, want, err)
			}
		}
	}
}

// The alert compares the two numbers, and sends its reader to the problems.
func TestEveryLackOfToleranceIsAProblem(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 0))
	lacking := 0
	for range 5000 {
		voters := 1 + rng.IntN(7)
		v := settledView(voters, 1+rng.IntN(7), rng.IntN(8))
		node := uint64(1 + rng.IntN(voters))
		switch rng.IntN(8) {
		case 0:
			delete(v.loads, node)
		case 1:
			v.loads[node].CatchingUp = true
		case 2:
			v.metaVoters = v.metaVoters[:1+rng.IntN(len(v.metaVoters))]
		case 3:
			v.ranges[0].Replicas[0].Learner = true
		case 4:
			v.nodes.Get(node).Draining = true
		case 5:
			withLearner(v, false)
		}
		if st := v.status(); st.FailuresSurvived < st.GetFailuresWanted() {
			lacking++
			if len(st.Problems) == 0 {
				t.Fatalf("no problem in %v", st)
			}
		}
	}
	if lacking == 0 {
		t.Error("no cluster lacked tolerance")
	}
}

// Writes that were in flight leave the survivors waiting, at different positions.
func TestStatusWithoutASequencerBlamesNoSurvivor(t *testing.T) {
	interrupted := func() *clusterView {
		v := healthyView(5, 3, []uint64{1, 2, 3})
		v.quorum, v.planner, v.memberJobs = false, nil, nil
		delete(v.loads, 1)
		for _, node := range []uint64{2, 3} {
			v.loads[node] = &placementpb.NodeLoad{
				CatchingUp: true, LaggingRanges: []uint64{1}, StalledReplicas: []*placementpb.StalledReplica{{RangeId: 1, Epoch: 1, Resolved: int64(node)}},
			}
		}
		return v
	}
	catchingUp := func(st *adminpb.ClusterStatusResponse) (ids []uint64) {
		for _, n := range st.Nodes {
			if n.CatchingUp {
				ids = append(ids, n.NodeId)
			}
		}
		return ids
	}

	v := interrupted()
	delete(v.loads, 4)
	delete(v.loads, 5)
	st := v.status()
	const list = " (hawser node list)"
	want := "unavailable 0/0 under=1 no-quorum" + list + strings.Repeat(" node-down"+list, 3) + " ranges-under-replicated" + list
	if got := summaryOf(st); got != want || st.UnavailableRanges != 0 || len(catchingUp(st)) > 0 {
		t.Errorf("without a quorum: %q, %d unavailable ranges, and %v are catching up", got, st.UnavailableRanges, catchingUp(st))
	}

	v = interrupted()
	v.loads[4].Fence = &placementpb.SequencerFence{Predecessor: 1, Ranges: v.ranges}
	if got := catchingUp(v.status()); !slices.Equal(got, []uint64{2}) {
		t.Errorf("behind a fence, %v are catching up; only node 2 is behind another", got)
	}
}
