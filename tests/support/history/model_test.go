package history

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// threeKeys has a, b and c at the revisions 2, 3 and 4, with descending values.
func threeKeys(t *testing.T) *state {
	var events []Event
	for i, key := range []byte("abc") {
		revision := int64(2 + i)
		events = append(events, Event{Kv: &mvccpb.KeyValue{Key: []byte{key}, Value: []byte{byte('z' - i)}, CreateRevision: revision, ModRevision: revision, Version: 1}})
	}
	truth, err := NewTruth(events)
	if err != nil {
		t.Fatal(err)
	}
	return &state{src: truth, rev: 4}
}

func TestModelFiltersAndSorts(t *testing.T) {
	for want, r := range map[string]*pb.RangeRequest{
		"cb":  {SortOrder: pb.RangeRequest_DESCEND, Limit: 2},
		"c":   {SortOrder: pb.RangeRequest_ASCEND, SortTarget: pb.RangeRequest_VALUE, Limit: 1},
		"b":   {SortTarget: pb.RangeRequest_VALUE, Limit: 1},
		"cba": {SortTarget: pb.RangeRequest_VALUE},
		"bc":  {MinModRevision: 3},
		"ab":  {MaxCreateRevision: 3},
	} {
		r.Key, r.RangeEnd = []byte("a"), []byte("d")
		answer, got := threeKeys(t).rng(r), ""
		for _, kv := range answer.Kvs {
			got += string(kv.Key)
		}
		if got != want || answer.Count != 3 || answer.More != (r.Limit > 0) {
			t.Errorf("%v gives %v, want the keys %s", r, answer, want)
		}
	}
}

func TestCompareOfASpanMustHoldForEachKey(t *testing.T) {
	for span, want := range map[string]bool{"ad": false, "bd": true, "xy": false} {
		compare := &pb.Compare{
			Key: []byte(span[:1]), RangeEnd: []byte(span[1:]), Result: pb.Compare_GREATER,
			Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: 2},
		}
		if got := threeKeys(t).holds(compare); got != want {
			t.Errorf("%v holds: %v, want %v", compare, got, want)
		}
	}
}
