package online

import (
	"context"
	"os"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// joinSchedule makes the new files like the cluster's own, if the location is its backup-url: they get the
// server's user as their owner and, unless others were given, its recipients.
func (j *job) joinSchedule(ctx context.Context) error {
	if j.cluster.OfTenant {
		return nil
	}
	answer, err := call(ctx, j.cluster, adminpb.NewAdminClient(j.cluster.Conn).GetSettings, &adminpb.GetSettingsRequest{})
	if err != nil {
		return err
	}
	if url := answer.Settings.GetBackupUrl(); url != "" && sameLocation(url, j.path) {
		if err := j.dir.KeepOwner(true); err != nil {
			return err
		}
		recipients, err := archive.ParseRecipients(answer.Settings.GetBackupRecipients())
		if err != nil {
			return err
		}
		if j.Recipients.Empty() && !recipients.Empty() {
			j.dir.EncryptTo(recipients)
		}
	}
	if answer.Stale {
		return status.Error(codes.Unavailable, "the cluster's current settings are unknown")
	}
	return nil
}

// sameLocation reports whether two paths or URLs name one location.
func sameLocation(a, b string) bool {
	if archive.IsURL(a) || archive.IsURL(b) {
		bucketA, prefixA, errA := archive.SplitURL(a)
		bucketB, prefixB, errB := archive.SplitURL(b)
		return errA == nil && errB == nil && bucketA == bucketB && prefixA == prefixB
	}
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}
