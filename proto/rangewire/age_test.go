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

func TestAWriteKeepsItsClassOnAnotherNode(t *testing.T) {
	sent := &mvcc.Request{DeleteRange: &pb.DeleteRangeRequest{Key: []byte("lock/1")}}
	sent.Classify(7)
	var m rangepb.WriteRequest
	if err := AppendWrite(&m, sent); err != nil {
		t.Fatal(err)
	}
	want := mvcc.Class{Client: 7, Priority: mvcc.Urgent, Cost: mvcc.RequestCost + 6, Bytes: 6}
	for _, sender := range []string{"this release", "0.7.0"} {
		received, err := WriteOf(&m)
		if err != nil {
			t.Fatal(err)
		}
		if got := received.Class(); got != want {
			t.Errorf("from %s, the class is %+v, want %+v", sender, got, want)
		}
		m.Client, want.Client = 0, 0
	}
}
