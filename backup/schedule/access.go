package schedule

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// ScheduleAccess is how a node reaches backup locations and its own cluster.
type ScheduleAccess struct {
	// Allowed are the locations at or below which the node may write. Without any, it may write to
	// every bucket and to no directory.
	Allowed []string
	// Connect calls use, which blocks on the cluster and the store, on behalf of a task. It is the
	// seam of this package: a server calls use directly, and the simulation turns each of its calls
	// into a wait of the task.
	Connect func(t *background.Task, use func(online.Cluster, archive.Opener) error) error
	// Random is archive.Location.Random.
	Random io.Reader
}

// Check says why this node could not write backups with these settings. Either may be empty.
func (a ScheduleAccess) Check(url, recipients string) error {
	if _, err := archive.ParseRecipients(recipients); err != nil {
		return fmt.Errorf("backup-recipients: %w", err)
	}
	if url == "" {
		return nil
	}
	if err := placementpb.CheckBackupURL(url); err != nil {
		return fmt.Errorf("backup-url %w", err)
	}
	inside := func(allowed string) bool { return strings.HasPrefix(url+"/", strings.TrimSuffix(allowed, "/")+"/") }
	if slices.ContainsFunc(a.Allowed, inside) || len(a.Allowed) == 0 && archive.IsURL(url) {
		return archive.CheckURL(url)
	}
	return errors.New("backup-url is outside this node's --backup-allowed-urls; add it there on every member")
}

// CheckNew is Check for settings that an operator is about to make. It also refuses a directory with backups that this
// node cannot read. No backup may be added beside those, since they may be encrypted or another cluster's.
func (a ScheduleAccess) CheckNew(url, recipients string) error {
	if err := a.Check(url, recipients); err != nil || url == "" || archive.IsURL(url) {
		return err
	}
	if err := archive.CheckReadable(url); err != nil {
		return fmt.Errorf("backup-url: %w", archive.WithOwnerHint(err, url))
	}
	return nil
}

// open calls use with a location that the node may write to. The check is repeated here, because
// the settings may come from a backup, or through a node with other flags.
func (a ScheduleAccess) open(ctx context.Context, t *background.Task, url, recipients string, use func(online.Cluster, archive.Location) error) error {
	if err := a.Check(url, recipients); err != nil {
		return err
	}
	return a.Connect(t, func(cluster online.Cluster, open archive.Opener) (err error) {
		location := archive.Location{Random: a.Random}
		if location.Recipients, err = archive.ParseRecipients(recipients); err != nil {
			return err
		}
		if location.Store, err = open(ctx, url); err != nil {
			return err
		}
		return archive.WithOwnerHint(use(cluster, location), url)
	})
}
