package ui

import (
	"testing"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func TestAFollowerAndItsFencedSourceAreShown(t *testing.T) {
	source, follower := startCluster(t), startCluster(t)
	must(t)(source.Client(t, source.Members[0]).Put(t.Context(), "key", "value"))
	follow := adminpb.NewFollowClient(follower.Client(t, follower.Members[0]).ActiveConnection())
	must(t)(follow.StartFollowing(t.Context(), &adminpb.StartFollowingRequest{Source: &adminpb.FollowSource{Endpoints: []string{source.Members[0].ClientURL()}}}))
	p := newPage(t)
	p.open(follower.Members[1])
	p.await(shows("#follow", "Following") + "&&" + shows("#follow", "0 revisions") + "&&" + shows("#health", "Healthy") + "&&" + allLoaded)
	p.screenshot("follower")

	must(t)(follow.Promote(t.Context(), &adminpb.PromoteRequest{}))
	p.await(`!document.querySelector('#follow')`)
	p.open(source.Members[0])
	p.await(shows("#follow", "Fenced") + "&&" + shows("#problems", "hawser follow status") + "&&" + allLoaded)
	p.screenshot("fenced")
}
