package proxy

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func TestRateLimitsSpareCompaction(t *testing.T) {
	if rateLimited(pb.KV_Compact_FullMethodName) || !rateLimited(pb.KV_Put_FullMethodName) {
		t.Error("a limit must apply to puts, and must not stop the compaction that frees space")
	}
}
