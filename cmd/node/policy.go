package node

import (
	"sync/atomic"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// policy is a server's copy of the quotas and limits.
type policy struct {
	current atomic.Pointer[placementpb.Policy]
}

func newPolicy(*Frontend) *policy { return &policy{} }

// Current returns the policy, which is immutable and may be nil.
func (p *policy) Current() *placementpb.Policy { return p.current.Load() }

// Cut takes the policy of a cut, if it has one.
func (p *policy) Cut(cut *placementpb.Cut) {
	if cut.First || cut.Policy != nil {
		p.current.Store(cut.Policy)
	}
}
