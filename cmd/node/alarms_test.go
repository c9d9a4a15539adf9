package node

import (
	"context"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/internal/durable"
)

// TestDamageRaisesAnAlarm: CORRUPT of a node is an alarm of the cluster, which is
// raised until somebody disarms it, also after a restart. While the damage is there the
// node itself shows it all the same (etcd/MA1).
func TestDamageRaisesAnAlarm(t *testing.T) {
	disk, damaged := filled(t, "m")
	damageGroup(t, disk, damaged, durable.KindHardState)
	n, err := Start(t.Context(), testConfig(disk))
	if err != nil {
		t.Fatal(err)
	}
	raised := func(n *Node) bool {
		for _, a := range n.core.Alarms.Raised() {
			if a.Alarm == pb.AlarmType_CORRUPT && a.MemberID == n.core.NodeID {
				return true
			}
		}
		return false
	}
	if _, err := dial(t, n).Get(t.Context(), "z"); !isCorrupt(err) {
		t.Fatalf("get: %v", err)
	}
	if err := await(t, "the alarm", func(ctx context.Context) error {
		again := time.NewTicker(time.Millisecond)
		defer again.Stop()
		for !raised(n) {
			select {
			case <-again.C:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		return nil
	}); err != nil {
		t.Fatalf("CORRUPT is not raised: %v", err)
	}
	closeTest(t, n)

	if n, err = Start(t.Context(), testConfig(disk)); err != nil {
		t.Fatal(err)
	}
	defer closeTest(t, n)
	if !raised(n) {
		t.Error("CORRUPT is gone after a restart")
	}
	c := dial(t, n)
	gone, err := c.AlarmDisarm(t.Context(), &clientv3.AlarmMember{MemberID: n.core.NodeID, Alarm: pb.AlarmType_CORRUPT})
	if err != nil || len(gone.Alarms) != 1 {
		t.Errorf("disarmed %v, %v", gone, err)
	}
	if _, err := c.Get(t.Context(), "z"); !isCorrupt(err) {
		t.Fatalf("get: %v", err)
	}
	list, err := c.AlarmList(t.Context())
	if err != nil || len(list.Alarms) != 1 || list.Alarms[0].Alarm != pb.AlarmType_CORRUPT {
		t.Errorf("the damage is there, and shown is %v, %v", list, err)
	}
}
