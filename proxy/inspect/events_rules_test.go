package inspect

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestChangesOfRulesAndLabelsAreEvents(t *testing.T) {
	w := newWorld(t)
	pool := []*placementpb.Label{{Key: "pool", Value: "x"}}
	members := proto.CloneOf(w.list)
	members.Nodes[0].Labels, members.Nodes[0].Zone = pool, "a"
	members.Header = &placementpb.MembershipHeader{Settings: &placementpb.Settings{Rules: &placementpb.Rules{Rules: []*placementpb.Rule{
		{Name: "default", Forbid: pool}, {Name: "x", Prefix: []byte("/secret/"), Replicas: 3, Require: pool},
	}}}}
	w.cut(&placementpb.Cut{Nodes: members})
	w.cut(&placementpb.Cut{Nodes: w.list})
	w.want(w.merged(membership).Events, "10 [1 2] The labels of member n1 are now pool=x zone=a.", "10 [1 2] The labels of member n1 are now none.")
	w.want(w.merged(setting).Events,
		"10 [1 2] The rule default is now forbid pool=x.", `10 [1 2] The rule x of "/secret/" is now replicas 3, require pool=x.`,
		"10 [1 2] The rule default is now without labels.", `10 [1 2] The rule x of "/secret/" was removed.`)
	w.want(WithoutKeys(w.merged(setting)).Events,
		"10 [1 2] The rule default is now forbid pool=x.", "10 [1 2] The rule x of a prefix was changed.",
		"10 [1 2] The rule default is now without labels.", "10 [1 2] The rule x of a prefix was changed.")
}
