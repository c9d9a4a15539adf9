package tenancy

import (
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/proto/leaseid"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestOnlyALeaseWithinOneTenantIsPresumedToBeIts(t *testing.T) {
	a := &placementpb.Tenant{Id: 1, Prefix: []byte("/a/"), LeaseSecret: make([]byte, leaseid.SecretBytes)}
	tenants := placementpb.NewTenantSet([]*placementpb.Tenant{a, {Id: 2, Prefix: []byte("/b/")}})
	for keys, want := range map[string]uint64{"/a/x": 1, "/a/x /a/y": 1, "/a/x /b/x /a/y": 0, "/b/x": 0, "/a": 0, "x /a/x": 0} {
		uses := UsesLease{}
		for key := range strings.FieldsSeq(keys) {
			uses.Add(7, []byte(key))
		}
		if got := PresumedLeaseOwner(tenants, 7, uses[7]); got != want {
			t.Errorf("a lease of %s is presumed to be of tenant %d, want %d", keys, got, want)
		}
	}
	if got := PresumedLeaseOwner(tenants, a.LeaseBase()+7, a.Prefix); got != 0 {
		t.Errorf("a lease in the block records tenant %d", got)
	}
}
