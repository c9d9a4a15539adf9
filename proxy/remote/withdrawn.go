package remote

import "github.com/hawser-kv/hawser/proto/rangepb"

// Withdraw says that the local data of a range is about to be erased, or has been. If the range
// lists this node, other nodes serve it until the listed replica has caught up.
func (f *Feeds) Withdraw(d *rangepb.RangeDescriptor) {
	if d := f.r.shift(d.RangeId, arriving, func(x *place) bool { return x.presence != absent }); d != nil {
		f.Lost(d)
		f.r.cfg.RetryReads(d.RangeId)
	}
}

// HasData asks whether another node has an initialized replica of a range.
func (r *Ranges) HasData(node, rangeID uint64, done func(bool)) {
	in, out := &rangepb.AwaitRequest{ClusterId: r.cfg.ClusterID, RangeId: rangeID, Epoch: 1}, &rangepb.AwaitResponse{}
	r.Call(node, rangepb.Ranges_Await_FullMethodName, in, out, r.cfg.LostAfter, func(err error) { done(err == nil && out.GetFailure() == nil) })
}
