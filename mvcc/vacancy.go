package mvcc

import (
	"bytes"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// vacancy is an interval without a live key. A bulk load guards its puts with a compare that shows one, and none of
// their keys must then be read. The zero value has no keys.
type vacancy struct{ start, end []byte }

// assume takes the interval of a compare that holds, if no live key could satisfy that.
func (v *vacancy) assume(c *pb.Compare) {
	isZero := c.GetTarget() == pb.Compare_VERSION && c.GetVersion() == 0 || c.GetTarget() == pb.Compare_CREATE && c.GetCreateRevision() == 0
	if len(c.GetRangeEnd()) > 0 && c.GetResult() == pb.Compare_EQUAL && isZero {
		v.start, v.end = interval(c.Key, c.RangeEnd)
	}
}

func (v *vacancy) contains(key []byte) bool {
	return v.start != nil && bytes.Compare(v.start, key) <= 0 && (v.end == nil || bytes.Compare(key, v.end) < 0)
}

// verifyVacancy reads a key that a vacancy has spared.
func verifyVacancy(v View, key []byte) {
	if h, err := v.Head(key); err == nil && h != (Head{}) {
		invariants.Failf("vacancy: %q has the head %+v, and a compare found no key around it", key, h)
	}
}
