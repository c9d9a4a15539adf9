package node

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
)

// A write waits in the local replica while its range has no leader or no sequencer.
func TestAbandonedWriteIsDroppedByTheLocalReplica(t *testing.T) {
	d := openDriven(t)
	d.settle()
	before := d.write("a")
	leave := d.Router.Start(&mvcc.Request{Put: &pb.PutRequest{Key: []byte("abandoned")}}, func(f func()) { f() },
		func(_ *mvcc.Result, err error) { t.Errorf("answered after its caller left: %v", err) })
	leave()
	d.settle()
	if after := d.write("b"); after != before+1 {
		t.Errorf("the next write has revision %d, want %d: the abandoned one was applied", after, before+1)
	}
}
