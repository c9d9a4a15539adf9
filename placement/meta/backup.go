package meta

import "github.com/hawser-kv/hawser/proto/placementpb"

// backupRow holds the BackupState. It is absent until scheduled backups are first turned on.
const backupRow byte = 'k'

// backup is the part with the progress of scheduled backups.
type backup struct{ record *placementpb.BackupState }

// Backup returns the progress of scheduled backups, or nil. The result is immutable.
func (s *State) Backup() *placementpb.BackupState { return s.backup.record }

func (b *backup) apply(e *entry, cmd *placementpb.MetaCommand) (mine bool, err error) {
	c, ok := cmd.Command.(*placementpb.MetaCommand_Backup)
	if !ok {
		return false, nil
	}
	if c.Backup.GetUrl() == "" {
		return true, e.invalid("a backup without a location")
	}
	b.record = c.Backup
	e.set(rowKey(backupRow), b.record)
	return true, nil
}

func (b *backup) rows() []rowKind {
	return []rowKind{{backupRow, 0, func(r *row) error {
		b.record = &placementpb.BackupState{}
		return r.decode(b.record)
	}}}
}

func (b *backup) check() error { return nil }
