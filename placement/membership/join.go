package membership

import (
	"errors"
	"fmt"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// AwaitSequencer waits until the sequencer serves, and returns the current revision. The answer
// follows the session's first cut.
func AwaitSequencer(t *background.Task, s *client.Client) (revision int64, err error) {
	for {
		answer, err := background.Await(t, background.Forever, func(done func(*placementpb.QueryAnswer, error)) func() {
			return s.Query(placementpb.Unchecked, nil, done)
		})
		switch {
		case err == nil && !answer.Refused:
			return answer.Revision, nil
		case err != nil && !errors.Is(err, client.ErrOverloaded):
			return 0, fmt.Errorf("waiting for the sequencer: %w", err)
		}
		t.Sleep(client.RetryPause) // after a stop, Await fails
	}
}

// Join puts this node on record, and returns when all nodes have been told and this one knows the
// meta group's leader. As in etcd, a client of the node then finds it in MemberList, and watches
// that require a leader are accepted. A node that was added later also waits for its
// meta replica or its Record, whose indexes Status reports.
func Join(t *background.Task, s *client.Client, self *placementpb.Node, founding Founding, status *MetaStatus) error {
	res, err := client.WhileNotServing(t, background.Forever, func(done func(*placementpb.NodeResult, error)) func() {
		return s.Register(self, done)
	})
	switch {
	case err != nil:
		return err
	case !res.Refused:
		return status.AwaitLeader(t, func(node uint64) bool { return node != 0 && (founding.Joined == nil || status.onDisk()) })
	case res.Reason == placementpb.RefusalReason_REFUSAL_REASON_OTHER_INCARNATION:
		status.cfg.Members.Refused()
		return BootstrappedError{self.NodeId}
	case res.Reason == placementpb.RefusalReason_REFUSAL_REASON_UNKNOWN_NODE:
		return fmt.Errorf("node %x is not a member of the cluster", self.NodeId)
	}
	return fmt.Errorf("registration of the node refused: %s", res.Reason)
}

// CheckJoin takes what a running member told a node without data, which it lists as self. It
// reports whether the node was added later, or is a founder that starts late. flagsClusterID is
// the cluster id that the node's --initial-* flags give.
func CheckJoin(found *placementpb.MemberDescription, self *placementpb.Node, flagsClusterID uint64) (added bool, err error) {
	switch {
	case self.Started():
		return false, BootstrappedError{self.NodeId}
	case self.Role.Leaving():
		return false, RemovedError{self.NodeId}
	case found.Members.Generation() == 0 && found.ClusterId != flagsClusterID:
		return false, fmt.Errorf("member %x is a founder of cluster %x: start it with the --initial-cluster and --initial-cluster-token of the others",
			self.NodeId, found.ClusterId)
	}
	return found.Members.Generation() > 0, nil
}
