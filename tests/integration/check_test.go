package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// diverge gives a node a readable version of a key that the other replicas lack.
func diverge(t *testing.T, n *testcluster.Node, key string) {
	v := mvcc.Version{Place: mvcc.Place{Revision: 2, Sub: 9}, Key: []byte(key), Value: []byte("wrong"), CreateRevision: 2, Number: 1}
	k, row := v.AppendRow(nil, nil)
	must(t)(nil, n.Inside().Core().DB.Set(k, row, pebble.Sync))
}

func (e *elastic) alarms() []*pb.AlarmMember {
	resp, err := e.via.AlarmList(e.t.Context())
	must(e.t)(nil, err)
	return resp.Alarms
}

// awaitRepair waits until a node serves a key's range from a later replica, and has no alarm.
func (e *elastic) awaitRepair(n *testcluster.Node, key string, oldReplica uint64) {
	e.t.Helper()
	testcluster.Wait(e.t, func() string { return fmt.Sprint("a repair: ", e.rangeOf(key), e.alarms()) }, func() bool {
		d := e.rangeOf(key)
		r := d.ReplicaOn(idOf(n))
		return r.GetReplicaId() > oldReplica && !r.Learner && n.Inside().Core().Keyspace.Ranges.IsHere(d.RangeId) && len(e.alarms()) == 0
	})
	if resp, err := n.Client().Get(e.t.Context(), key, clientv3.WithPrefix(), clientv3.WithSerializable()); err != nil || len(resp.Kvs) != 0 {
		e.t.Errorf("the repaired node has %v, %v", resp, err)
	}
}

// The leader's replica differs. No spare node exists, so it is rebuilt in place.
func TestCheckReplacesTheMinority(t *testing.T) {
	t.Parallel()
	e := startElastic(t, 3, testcluster.Options{})
	writeEverywhere(t, e.via, "v")
	setPlanner := func(on bool) {
		must(t)(e.admin().SetSettings(t.Context(), &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{Planner: &on}}))
	}
	setPlanner(false)
	bad, _ := e.holderAndSpare("k3")
	d := e.rangeOf("k3")
	diverge(t, bad, "k3-wrong")
	for _, r := range e.check() {
		for _, x := range r.Replicas {
			if corrupt := r.RangeId == d.RangeId && x.NodeId == idOf(bad); corrupt != (x.State == adminpb.ReplicaCheck_STATE_CORRUPT) {
				t.Fatalf("the check finds %v", r)
			}
		}
	}
	testcluster.Wait(t, func() string { return "the alarm" }, func() bool { return len(e.alarms()) == 1 })
	bad.Close()
	bad.Restart()
	if ids, _ := bad.Inside().Core().Damaged(); !slices.Equal(ids, []uint64{d.RangeId}) {
		t.Fatalf("after a restart the corrupt ranges are %v", ids)
	}
	writeEverywhere(t, bad.Client(), "w")
	finish := steadyLoad(t, bad)
	setPlanner(true)
	e.awaitRepair(bad, "k3-wrong", d.ReplicaOn(idOf(bad)).ReplicaId)
	e.wantConsistent()
	finish()
}

func TestPeriodicCheck(t *testing.T) {
	t.Parallel()
	e := startElastic(t, 3, testcluster.Options{Configure: func(c *config.Config) { c.CorruptCheckTime = 20 * time.Millisecond }})
	writeEverywhere(t, e.via, "v")
	old := e.rangeOf("k5").ReplicaOn(idOf(e.Nodes[2])).ReplicaId
	diverge(t, e.Nodes[2], "k5-wrong")
	e.awaitRepair(e.Nodes[2], "k5-wrong", old)
}

func TestCheckWithoutAMajorityOnlyRaisesTheAlarm(t *testing.T) {
	t.Parallel()
	e := startElastic(t, 3, testcluster.Options{})
	writeEverywhere(t, e.via, "v")
	diverge(t, e.Nodes[1], "k0-one")
	diverge(t, e.Nodes[2], "k0-two")
	if r := e.check()[0]; r.Outcome != adminpb.RangeCheck_OUTCOME_NO_MAJORITY {
		t.Errorf("the check finds %v", r)
	}
	if alarms := e.alarms(); len(alarms) != 1 || alarms[0].Alarm != pb.AlarmType_CORRUPT || alarms[0].MemberID != 0 {
		t.Errorf("alarms: %v", alarms)
	}
	for _, n := range e.Nodes {
		if ids, _ := n.Inside().Core().Damaged(); len(ids) > 0 {
			t.Errorf("ranges %v were stopped", ids)
		}
	}
}

// Nodes compact at their own pace, and ranges change under the check and the scrub.
func TestCheckBlamesNobodyWhileTheStoreChanges(t *testing.T) {
	t.Parallel()
	e := startElastic(t, 3, frequentScrub)
	done := make(chan struct{})
	go func() {
		defer close(done)
		c := e.Nodes[2].Client()
		for i := range 10 {
			_, err := e.admin().SplitRange(t.Context(), &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: fmt.Appendf(nil, "k%d/%d", i%8, i)}})
			resp, putErr := c.Txn(t.Context()).Then(clientv3.OpPut("a", "v"), clientv3.OpPut(fmt.Sprint("k", i%3), "v"), clientv3.OpDelete(fmt.Sprint("k", (i+1)%3))).Commit()
			if err != nil || putErr != nil {
				t.Error(err, putErr)
				return
			}
			if _, err := c.Compact(t.Context(), resp.Header.Revision); err != nil {
				t.Error(err)
			}
		}
	}()
	for running := true; running; {
		select {
		case <-done:
			running = false
		default:
		}
		for _, r := range e.check() {
			if r.Outcome > adminpb.RangeCheck_OUTCOME_INCOMPLETE {
				t.Errorf("the check finds %v", r)
			}
		}
	}
	e.wantConsistent()
	wantNoMismatch(t, e.Nodes...)
}

func TestCheckIsForRoot(t *testing.T) {
	t.Parallel()
	n := startWithAuth(t, testcluster.Options{})
	stream, err := adminpb.NewAdminClient(n.Client().ActiveConnection()).CheckRanges(withToken(t, n.as("u")), &adminpb.CheckRangesRequest{})
	must(t)(nil, err)
	if _, err := stream.Recv(); err == nil || !strings.Contains(err.Error(), "permission denied") {
		t.Errorf("got %v", err)
	}
}
