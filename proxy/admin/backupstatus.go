package admin

import (
	"time"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// staleBackupMargin is added to three intervals, to allow for a full backup. The alert has the same.
const staleBackupMargin = 10 * time.Minute

// backupStatus returns nil if backups are off.
func (s *surveyor) backupStatus() *adminpb.BackupStatus {
	url := s.members.List().GetHeader().GetSettings().GetBackupUrl()
	if url == "" {
		return nil
	}
	b := s.cluster.BackupState().Of(url)
	if b == nil {
		return &adminpb.BackupStatus{Url: url}
	}
	return &adminpb.BackupStatus{
		Url: url, AgeMs: uint64(b.Age(s.cluster.Now()).Milliseconds()), SuccessUnixMs: b.SuccessUnixMs, Revision: b.Revision, File: b.File,
		Error: b.Error, NodeId: b.NodeId,
	}
}

func (v *clusterView) backupProblems() (found problemList) {
	b := v.backup
	age := time.Duration(b.GetAgeMs()) * time.Millisecond
	switch {
	case b.GetError() != "":
		found.add("backup-failing", "hawser cluster get backup-url", "The scheduled backups on node %s have a problem: %s", v.nodes.Label(b.NodeId), b.Error).NodeId = b.NodeId
	case age > 3*v.nodes.GetHeader().GetSettings().BackupPolicy().Interval+staleBackupMargin:
		found.add("backup-stale", "hawser cluster get backup-url", "No scheduled backup has finished for %v; see docs/reference/scheduled-backups.md.", age.Round(time.Second))
	}
	return found
}

func showBackupSettings(p placementpb.BackupPolicy, into *adminpb.ClusterSettings) {
	ms := func(d time.Duration) *uint64 { return new(uint64(d.Milliseconds())) }
	into.BackupUrl, into.BackupRecipients = &p.URL, &p.Recipients
	into.BackupIntervalMs, into.BackupFullIntervalMs = ms(p.Interval), ms(p.FullInterval)
	into.BackupRetentionMs, into.BackupHoldMs = ms(p.Retention), ms(p.Hold)
}
