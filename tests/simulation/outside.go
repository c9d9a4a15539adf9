package simulation

import (
	"errors"
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// checkMetaGroup checks a cluster at rest. The meta group has all its voters and, from cluster
// version 4, no other replica. Every member knows them and the sequencer, and is on its own record.
func (w *world) checkMetaGroup() error {
	members, s := w.remaining(), w.sequencer()
	if s == nil {
		return errors.New("there is no sequencer")
	}
	voters, learners, err := s.configuration(durable.MetaGroupID)
	if err != nil || len(voters) != min(len(members), placementpb.MaxMetaVoters) || len(learners) > 0 {
		return fmt.Errorf("%d members have the meta voters %v and the learners %v: %v", len(members), voters, learners, err)
	}
	for _, n := range members {
		if meta := n.core.Meta; !slices.Equal(meta.Voters(), voters) || meta.Leader() != s.id() {
			return fmt.Errorf("node %d has the meta voters %v and the leader %d, not %v and %d", n.index, meta.Voters(), meta.Leader(), voters, s.id())
		}
		if n.core.Members.List().Get(n.id()).Started() && !n.core.Admission.OnRecord() {
			return fmt.Errorf("node %d could not tell from its disk that it is a member", n.index)
		}
	}
	return nil
}
