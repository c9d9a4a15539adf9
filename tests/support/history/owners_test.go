package history

import (
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// TestRevisionsAreSharedOutAmongTheirMakers: the end of a lease and a delete whose fate is
// unknown can both have made a revision, and only the delete a later one.
func TestRevisionsAreSharedOutAmongTheirMakers(t *testing.T) {
	key := []byte("a")
	put := func(rev, lease int64) Event {
		return Event{Kv: &mvccpb.KeyValue{Key: key, Value: []byte("v"), CreateRevision: rev, ModRevision: rev, Version: 1, Lease: lease}}
	}
	del := func(rev int64) Event {
		return Event{Delete: true, Kv: &mvccpb.KeyValue{Key: key, ModRevision: rev}}
	}
	unknown := func(o Op) *Op {
		o.Call, o.Return, o.Outcome, o.Err = 1, 1<<62, Unknown, errors.New("the client left").Error()
		return &o
	}
	run := &Run{
		Truth: []Event{put(2, 7), del(3), put(4, 0), del(5)},
		Ops: []*Op{
			unknown(Op{Put: &pb.PutRequest{Key: key, Value: []byte("v"), Lease: 7}}),
			unknown(Op{Delete: &pb.DeleteRangeRequest{Key: key}}),
			unknown(Op{Put: &pb.PutRequest{Key: key, Value: []byte("v")}}),
		},
		Leases: map[int64]bool{7: true},
	}
	ended, errs := CheckLeases(run)
	if len(errs) > 0 || ended[7] != 3 {
		t.Errorf("lease 7 ended at revision %d, want 3: %v", ended[7], errs)
	}
	run.Leases = nil
	if _, errs := CheckLeases(run); len(errs) != 1 {
		t.Errorf("two deletions of one request: %v", errs)
	}
}

// TestLeaseIsNotTakenToEndEarly: either deletion may be the delete of unknown fate, and either the
// end of the lease. But the lease is used between them.
func TestLeaseIsNotTakenToEndEarly(t *testing.T) {
	key := []byte("k")
	run := &Run{
		Ops:    []*Op{{Outcome: Unknown, Delete: &pb.DeleteRangeRequest{Key: key}}},
		Leases: map[int64]bool{7: true},
	}
	for _, rev := range []int64{2, 4} {
		run.Ops = append(run.Ops, &Op{Outcome: Unknown, Put: &pb.PutRequest{Key: key, Lease: 7}})
		run.Truth = append(run.Truth,
			Event{Kv: &mvccpb.KeyValue{Key: key, CreateRevision: rev, ModRevision: rev, Version: 1, Lease: 7}},
			Event{Delete: true, Kv: &mvccpb.KeyValue{Key: key, ModRevision: rev + 1}})
	}
	if ended, errs := CheckLeases(run); len(errs) > 0 || ended[7] != 5 {
		t.Errorf("lease 7 ended at revision %d, want 5: %v", ended[7], errs)
	}
}

// TestRequestMakesNoRevisionBeforeItsCall: a read has seen the deletion before the delete of
// unknown fate was asked for. So the lease has made it, or nothing.
func TestRequestMakesNoRevisionBeforeItsCall(t *testing.T) {
	key := []byte("k")
	run := &Run{
		Truth: []Event{
			{Kv: &mvccpb.KeyValue{Key: key, CreateRevision: 2, ModRevision: 2, Version: 1, Lease: 7}},
			{Delete: true, Kv: &mvccpb.KeyValue{Key: key, ModRevision: 3}},
		},
		Ops: []*Op{
			{Call: 1, Outcome: Unknown, Put: &pb.PutRequest{Key: key, Lease: 7}},
			{Call: 2, Return: 3, Range: &pb.RangeRequest{Key: key}, Answer: &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: 3}}},
			{Call: 4, Outcome: Unknown, Delete: &pb.DeleteRangeRequest{Key: key}},
		},
		Leases: map[int64]bool{7: true},
	}
	if ended, errs := CheckLeases(run); len(errs) > 0 || ended[7] != 3 {
		t.Errorf("lease 7 ended at revision %d, want 3: %v", ended[7], errs)
	}
	run.Leases = nil
	if errs := Check(run); len(errs) != 1 {
		t.Errorf("a deletion before its request: %v", errs)
	}
}

// TestUnknownDeleteGoesWhereNoLeaseCanEnd: a key is deleted under lease 7 and then under lease 8. One
// deletion is a request of unknown fate. It must be the second, because lease 8 lives on.
func TestUnknownDeleteGoesWhereNoLeaseCanEnd(t *testing.T) {
	key := []byte("k")
	put := func(run *Run, rev, lease int64) {
		run.Ops = append(run.Ops, &Op{Outcome: Unknown, Put: &pb.PutRequest{Key: key, Lease: lease}})
		run.Truth = append(run.Truth, Event{Kv: &mvccpb.KeyValue{Key: key, CreateRevision: rev, ModRevision: rev, Version: 1, Lease: lease}})
	}
	for name, c := range map[string]struct {
		livesOn func(*Run)
		// violations are reported without the request. The caller reports an early end itself.
		violations int
	}{
		"used again":  {func(run *Run) { put(run, 6, 8) }, 1},
		"not expired": {func(run *Run) { run.LeaseLives = func(lease, _ int64) bool { return lease == 8 } }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			run := &Run{Ops: []*Op{{Outcome: Unknown, Delete: &pb.DeleteRangeRequest{Key: key}}}, Leases: map[int64]bool{7: true, 8: true}}
			for i := range int64(2) {
				put(run, 2+2*i, 7+i)
				run.Truth = append(run.Truth, Event{Delete: true, Kv: &mvccpb.KeyValue{Key: key, ModRevision: 3 + 2*i}})
			}
			c.livesOn(run)
			if ended, errs := CheckLeases(run); len(errs) > 0 || len(ended) != 1 || ended[7] != 3 {
				t.Errorf("leases ended at %v, want only 7 at revision 3: %v", ended, errs)
			}
			run.Ops = run.Ops[1:]
			if ended, errs := CheckLeases(run); len(errs) != c.violations || ended[8] != 5 {
				t.Errorf("without the request, leases ended at %v, want 8 at revision 5, and %d errors: %v", ended, c.violations, errs)
			}
		})
	}
}
