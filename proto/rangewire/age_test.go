package rangewire

import (
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

func TestAWriteKeepsItsAgeOnAnotherNode(t *testing.T) {
	var m rangepb.WriteRequest
	if err := AppendWrite(&m, &mvcc.Request{Put: &pb.PutRequest{Key: []byte("k")}, Stopwatch: 1500 * time.Millisecond}); err != nil {
		t.Fatal(err)
	}
	received, err := WriteOf(&m)
	if err != nil {
		t.Fatal(err)
	}
	if age := received.Stopwatch.Milliseconds(); age != 1500 {
		t.Errorf("the age is %d ms", age)
	}
}

func TestAWriteKeepsItsCostAndPriorityOnAnotherNode(t *testing.T) {
	sent := &mvcc.Request{DeleteRange: &pb.DeleteRangeRequest{Key: []byte("lock/1")}}
	var m rangepb.WriteRequest
	if err := AppendWrite(&m, sent); err != nil {
		t.Fatal(err)
	}
	received, err := WriteOf(&m)
	if err != nil {
		t.Fatal(err)
	}
	want := mvcc.Class{Priority: mvcc.Urgent, Cost: mvcc.RequestCost + 6, Bytes: 6}
	if got := received.Class(); got != want {
		t.Errorf("the class is %+v, want %+v", got, want)
	}
}
