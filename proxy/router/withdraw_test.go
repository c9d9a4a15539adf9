package router

import (
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// stuckRanges answers nothing, and records what is withdrawn.
type stuckRanges struct {
	Ranges
	withdrawn []uint64
}

func (s *stuckRanges) Write(id, _ uint64, _ *mvcc.Request, _ func(*mvcc.Result, rangepb.WriteAnswer)) func() {
	return func() { s.Unlatch(id, nil) }
}
func (*stuckRanges) Latch(uint64, uint64, *placementpb.TxnID, []mvcc.Access, func(rangepb.LatchAnswer)) {
}
func (s *stuckRanges) Unlatch(id uint64, _ *placementpb.TxnID) { s.withdrawn = append(s.withdrawn, id) }

type ownerSource struct{ Sequencer }

func (ownerSource) NewOwner() *placementpb.TxnID { return &placementpb.TxnID{NodeId: 1, Number: 1} }

func TestCallerWhoLeavesWithdrawsItsWriteOrLatch(t *testing.T) {
	for name, req := range map[string]*mvcc.Request{
		"write": {Put: &pb.PutRequest{Key: []byte("a")}},
		"latch": {DeleteRange: &pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte("z")}},
	} {
		ranges := &stuckRanges{}
		r := newRouter(Config{Ranges: ranges, Sequencer: ownerSource{}})
		err := r.Cut(&placementpb.Cut{First: true, Descriptors: []*rangepb.RangeDescriptor{
			{RangeId: 1, Epoch: 1, End: []byte("m")}, {RangeId: 2, Epoch: 1, Start: []byte("m")}}})
		if err != nil {
			t.Fatal(err)
		}
		leave := r.Start(req, func(f func()) { f() }, func(_ *mvcc.Result, err error) { t.Errorf("%s: answered: %v", name, err) })
		early := len(ranges.withdrawn)
		if leave(); early > 0 || !slices.Equal(ranges.withdrawn, []uint64{1}) {
			t.Errorf("%s: withdrawn from ranges %v, %d of them too early", name, ranges.withdrawn, early)
		}
	}
}
