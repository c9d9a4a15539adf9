package sequencer

import (
	"fmt"

	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// states is the meta state before and after this term's pending proposals. Both pointers stay the same until the
// subjects are loaded again, so each subject that reads the state has a copy of them.
type states struct {
	// committed is the driver's meta state. Messages may depend only on it (I6).
	committed *meta.State
	// proposed is a draft of it with this term's proposals applied. Requests are validated against it (R0).
	// Revisions, ranges and leases are not in the draft, but in bound, directory and leasing.
	proposed *meta.State
}

// drafter applies commands to the proposed state.
type drafter struct {
	proposed  *meta.State
	proposals *proposals
	changes   *changes
}

// draft applies a validated command to the proposed state. The caller proposes it.
func (d *drafter) draft(cmd placementpb.Command) {
	_, err := d.proposed.Apply(0, 0, &placementpb.MetaCommand{Command: cmd})
	if err != nil {
		panic(fmt.Sprintf("sequencer: %v", err))
	}
}

// change drafts and proposes a command, and returns its barrier. Once it is committed, cuts carry the change to all
// nodes, ahead of any answer that the functions in then send.
func (d *drafter) change(cmd placementpb.Command, then ...func()) uint64 {
	d.draft(cmd)
	return d.proposals.propose(cmd, append([]func(){d.changes.publish}, then...)...)
}
