package meta

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestQuotaChangesAreValidated(t *testing.T) {
	var p *placementpb.Policy
	set := func(prefix string, keys int64) error {
		quota := &placementpb.PrefixQuota{Prefix: []byte(prefix), Keys: proto.Int64(keys)}
		next, err := ChangePolicy(p, &placementpb.PolicyChange{Subject: &placementpb.PolicyChange_Quota{Quota: quota}}, auth.New())
		if err == nil {
			p = next
		}
		return err
	}
	for _, c := range []struct {
		prefix string
		keys   int64
		want   string
	}{
		{"/b/", 1, ""}, {"/a/", 1, ""}, {"/b0", 1, ""}, {"\xff", 1, ""}, {"/b/", 2, ""},
		{"/b", 1, "overlaps"}, {"/", 1, "overlaps"}, {"/b/c", 1, "overlaps"}, {"\xff\xff", 1, "overlaps"},
		{"", 1, "empty"}, {strings.Repeat("x", 257), 1, "at most 256"}, {"/c/", -1, "negative"}, {"/c/", 1<<60 + 1, "above"},
		{"/c/", 0, "has no quota"}, {"/b/", 0, ""}, {"/b/c", 1, ""},
	} {
		if err := set(c.prefix, c.keys); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q with %d keys: %v, want %q", c.prefix, c.keys, err, c.want)
		}
	}
	for i := len(p.Quotas); i < placementpb.MaxQuotas; i++ {
		if err := set(fmt.Sprintf("/many/%d/", i), 1); err != nil {
			t.Fatal(err)
		}
	}
	if set("/one-more/", 1) == nil || set("/a/", 5) != nil {
		t.Error("at the cap, a new quota must be rejected and an existing one must be changeable")
	}
	if err := CheckPolicy(p, auth.New()); err != nil {
		t.Error(err)
	}
}
