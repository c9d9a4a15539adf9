package sequencer

import (
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// timeline is the times of revisions, as proposed and as committed (R15). The sequencer only stores
// them for the retention task, which acts on the sequencer's node.
type timeline struct{ proposed, committed *placementpb.Timeline }

// reported proposes a timeline. One whose clock is behind was begun before the task knew the stored one.
func (l *timeline) reported(r *placementpb.Timeline, proposals *proposals) {
	if len(r.GetSamples()) == 0 || r.ClockMs < l.proposed.GetClockMs() {
		return
	}
	l.proposed = r
	proposals.propose(&placementpb.MetaCommand{Command: &placementpb.MetaCommand_Timeline{Timeline: r}}, proposal{})
}
