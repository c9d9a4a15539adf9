package sequencer

import (
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// backupProgress is the progress of scheduled backups.
type backupProgress struct {
	states
	drafter *drafter
	speech  *speech
}

// reported proposes what a report changes. Only the sequencer's own node takes backups, so a report
// of another node is a former sequencer's, and may be older than the state.
func (b *backupProgress) reported(n *node, r *placementpb.BackupReport) {
	if n.id != b.speech.voters.self || placementpb.CheckBackupURL(r.GetUrl()) != nil {
		return
	}
	if next := b.proposed.Backup().After(r, n.id); !proto.Equal(next, b.proposed.Backup()) {
		b.drafter.change(&placementpb.MetaCommand_Backup{Backup: next})
	}
}
