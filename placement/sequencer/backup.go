package sequencer

import (
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// backupProgress is the progress of scheduled backups, as proposed and as committed.
type backupProgress struct {
	proposed, committed *placementpb.BackupState
	// changed numbers the newest committed change among all changes.
	changed uint64
}

// reported proposes what a report changes. Only the sequencer's own node takes backups, so a report
// of another node is a former sequencer's, and may be older than the state.
func (b *backupProgress) reported(n *node, r *placementpb.BackupReport, proposals *proposals, self uint64) {
	if n.id != self || placementpb.CheckBackupURL(r.GetUrl()) != nil {
		return
	}
	if next := b.proposed.After(r, n.id); !proto.Equal(next, b.proposed) {
		b.proposed = next
		proposals.propose(&placementpb.MetaCommand{Command: &placementpb.MetaCommand_Backup{Backup: next}}, proposal{})
	}
}

// applied tells all nodes of a change that is committed.
func (b *backupProgress) applied(state *placementpb.BackupState, changes *changes) {
	changes.elsewhere()
	b.committed, b.changed, changes.now = state, changes.newest, true
}

// fill puts the state into the cut if it changed after the number.
func (b *backupProgress) fill(cut *placementpb.Cut, after uint64) {
	if b.changed > after {
		cut.Backup = b.committed
	}
}
