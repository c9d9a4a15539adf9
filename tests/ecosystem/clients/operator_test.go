//go:build linux

package clients

import (
	"errors"
	"fmt"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// etcd's operator begins with one member, and adds each further one as a learner. It judges members
// only by a serializable get and by Status. This test makes those calls; it does not run the operator.
func TestTheCallsOfEtcdsOperatorGrowAndShrinkACluster(t *testing.T) {
	cluster := startHawser(t, 1)
	first := cluster.Members[0]
	admin := cluster.Client(t, first)
	const keys = 100
	for i := range keys {
		_, err := admin.Put(deadline.Context(t), fmt.Sprint("key/", i), "value")
		check(t, err)
	}

	for range 2 {
		addLearnerAndPromote(t, cluster, admin)
	}
	alarms, err := admin.AlarmList(deadline.Context(t))
	if err != nil || len(alarms.Alarms) > 0 {
		t.Fatalf("alarms %v, error %v", alarms, err)
	}
	_, err = admin.Compact(deadline.Context(t), awaitHealthy(t, cluster, first).Header.Revision, clientv3.WithCompactPhysical())
	check(t, err)
	for _, m := range cluster.Members {
		_, err := cluster.Client(t, m).Defragment(deadline.Context(t), m.ClientURL())
		check(t, err)
	}

	// Each member leads once before its removal, so that the leadership must move away from it.
	firstID := awaitHealthy(t, cluster, first).Header.MemberId
	for _, m := range []*processes.Member{cluster.Members[2], cluster.Members[1]} {
		id := awaitHealthy(t, cluster, m).Header.MemberId
		moveLeader(t, cluster, first, id)
		moveLeader(t, cluster, m, firstID)
		eventually(t, func() error {
			_, err := admin.MemberRemove(deadline.Context(t), id)
			return err
		})
		m.Kill()
	}
	left, err := admin.Get(deadline.Context(t), "key/", clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil || left.Count != keys {
		t.Fatalf("the last member has %v, error %v; want %d keys", left, err, keys)
	}
}

// addLearnerAndPromote promotes a new member once its status shows a learner with 90% of the leader's revision.
func addLearnerAndPromote(t *testing.T, cluster *processes.Cluster, admin *clientv3.Client) {
	m, err := cluster.NewMember()
	check(t, err)
	var added *clientv3.MemberAddResponse
	eventually(t, func() (err error) {
		added, err = admin.MemberAddAsLearner(deadline.Context(t), []string{m.PeerURL()})
		return err
	})
	check(t, m.Join(added.Members))
	eventually(t, func() error {
		leader, learner := awaitHealthy(t, cluster, cluster.Members[0]), awaitHealthy(t, cluster, m)
		if leader.Leader != leader.Header.MemberId {
			return errors.New("the first member does not report that it leads")
		}
		if !learner.IsLearner || learner.Header.MemberId != added.Member.ID || 10*learner.Header.Revision < 9*leader.Header.Revision {
			return fmt.Errorf("the learner reports %v at the leader's revision %d", learner, leader.Header.Revision)
		}
		_, err := admin.MemberPromote(deadline.Context(t), added.Member.ID)
		return err
	})
	eventually(t, func() error {
		if awaitHealthy(t, cluster, m).IsLearner {
			return errors.New("the promoted member still reports that it is a learner")
		}
		return nil
	})
}

// awaitHealthy returns a member's status once it answers a serializable get and reports no error.
func awaitHealthy(t *testing.T, cluster *processes.Cluster, m *processes.Member) (status *clientv3.StatusResponse) {
	client := cluster.Client(t, m)
	eventually(t, func() (err error) {
		if _, err = client.Get(deadline.Context(t), "health", clientv3.WithSerializable()); err != nil {
			return err
		}
		if status, err = client.Status(deadline.Context(t), m.ClientURL()); err == nil && len(status.Errors) > 0 {
			return fmt.Errorf("%s reports %q", m.Name, status.Errors)
		}
		return err
	})
	return status
}

// moveLeader asks the member that leads to hand over to another.
func moveLeader(t *testing.T, cluster *processes.Cluster, from *processes.Member, to uint64) {
	client := cluster.Client(t, from)
	eventually(t, func() error {
		_, err := client.MoveLeader(deadline.Context(t), to)
		return err
	})
}
