package mvcc

import (
	"bytes"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// verifyNext checks a row of a spilled range by the filters and the order of a range in memory.
func (s *spilledRange) verifyNext(kv *mvccpb.KeyValue) {
	follows := s.last == nil || orderOf(s.req)(s.last, kv) <= 0 && !bytes.Equal(s.last.Key, kv.Key)
	if !follows || !passes(kv, s.req) {
		invariants.Failf("spill: {%v} returns %s after %s", s.req, formatKeyValue(kv), formatKeyValue(s.last))
	}
	s.last = proto.CloneOf(kv)
}
