package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/backup/schedule"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// backupCallTimeout bounds a scheduled backup's calls to its own node, except streams.
const backupCallTimeout = 2 * time.Minute

// checkBackupFlags rejects locations without quoting them, since they may hold a password.
func (c *Config) checkBackupFlags() error {
	for _, url := range c.Backups.AllowedURLs {
		if err := placementpb.CheckBackupURL(url); err != nil {
			return fmt.Errorf("each entry of --backup-allowed-urls %w", err)
		}
	}
	_, err := archive.ParseRecipients(c.Backups.InitialRecipients)
	if err = cmp.Or(err, (&placementpb.Settings{BackupRecipients: &c.Backups.InitialRecipients}).BackupPolicy().Check()); err != nil {
		return fmt.Errorf("--initial-backup-recipients: %w", err)
	}
	if strings.Contains(strings.ToUpper(c.Backups.RestoreIdentityFile), "AGE-SECRET-KEY-") {
		return errors.New("--restore-identity-file must be the path of a file, not a private key")
	}
	if from := c.Backups.RestoreFrom; from != "" {
		if err := archive.CheckURL(from); err != nil {
			return fmt.Errorf("--restore-from: %w", err)
		}
	}
	return nil
}

// backupAccessOf may be used once the node has its server.
func backupAccessOf(n *process) schedule.ScheduleAccess {
	return schedule.ScheduleAccess{
		Allowed: n.cfg.Backups.AllowedURLs,
		Connect: func(_ *background.Task, use func(online.Cluster, archive.Opener) error) error {
			return n.server.WithOwnBackups(func(conn grpc.ClientConnInterface) error {
				return use(online.Cluster{Conn: conn, Timeout: backupCallTimeout}, n.cfg.OpenBackups)
			})
		},
	}
}

func (s *session) backupPolicy() placementpb.BackupPolicy {
	return s.Members.List().GetHeader().GetSettings().BackupPolicy()
}

// setInitialRecipients carries out --initial-backup-recipients: it returns once this member's copy of the settings
// has recipients, or "none". Call it after the member has joined, and before clients can turn backups on.
func (n *process) setInitialRecipients(ctx context.Context) error {
	f, recipients := n.front, n.cfg.Backups.InitialRecipients
	for sent := false; recipients != "" && cmp.Or(f.Members.List().GetHeader().GetSettings(), &placementpb.Settings{}).BackupRecipients == nil; {
		if !sent {
			result, err := placementAdmin{f, n}.Ask(ctx, &placementpb.PlacementRequest{
				Action: placementpb.PlacementRequest_ACTION_SET, Permit: placementpb.Unchecked, Settings: &placementpb.Settings{BackupRecipients: &recipients},
			})
			if result.GetOutcome() == placementpb.PlacementOutcome_PLACEMENT_OUTCOME_INVALID {
				return fmt.Errorf("--initial-backup-recipients: %s", result.Message)
			}
			sent = err == nil && !result.Refused
		}
		if !background.Sleep(ctx, client.RetryPause) {
			return ctx.Err()
		}
	}
	return nil
}

func startBackups(c *Core, g *background.Group) {
	schedule.Scheduler{
		NodeID: c.NodeID, Access: c.cfg.Backups, Progress: &c.BackupProgress, Policy: c.backupPolicy, Logger: c.log,
		Holds: c.Holds, HighestFloor: c.highestFloor, SpaceIsShort: c.reclaimer.Urgent, Date: c.clock.Date,
		Leads: func() bool { return c.leads() && c.Version.Known() },
		Report: func(r *placementpb.BackupReport) {
			c.Client.Send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_BackupReport{BackupReport: r}})
		},
	}.Start(g)
}

// BackupState implements proxy.Cluster.
func (p placementAdmin) BackupState() *placementpb.BackupState { return p.BackupProgress.State() }

// rejectBackupSettings tells an operator at once what this member would refuse to use, or returns nil.
func (p placementAdmin) rejectBackupSettings(s *placementpb.Settings) *placementpb.PlacementResult {
	if access := p.local.backups; access != nil {
		if err := access.CheckNew(s.GetBackupUrl(), s.GetBackupRecipients()); err != nil {
			return &placementpb.PlacementResult{Outcome: placementpb.PlacementOutcome_PLACEMENT_OUTCOME_INVALID, Message: err.Error()}
		}
	}
	return nil
}

// backupCollector exports a node's copy of the progress, so the age keeps growing without a quorum.
type backupCollector struct {
	front *Frontend

	mu sync.Mutex
	// unattempted stands in for the state until a writer has reported, which may never happen.
	unattempted *placementpb.BackupState
}

// state returns nil if backups are off.
func (c *backupCollector) state(url string) *placementpb.BackupState {
	c.mu.Lock()
	defer c.mu.Unlock()
	if state := c.front.BackupProgress.State().Of(url); state != nil || url == "" {
		c.unattempted = nil
		return state
	}
	if c.unattempted.Of(url) == nil {
		c.unattempted = &placementpb.BackupState{Url: url, SinceUnixMs: c.front.clock.Now().UnixMilli()}
	}
	return c.unattempted
}

func (c *backupCollector) collect(s logging.Samples) {
	policy := c.front.backupPolicy()
	state := c.state(policy.URL)
	if state == nil {
		return
	}
	s.Gauge("hawser_backup_age_seconds", "Time since the last successful scheduled backup began. Without one, time since the first attempt or, before that, the first scrape.",
		state.Age(c.front.clock.Now()).Seconds())
	s.Gauge("hawser_backup_interval_seconds", "Value of the cluster setting backup-interval.", policy.Interval.Seconds())
	s.Gauge("hawser_backup_last_success_timestamp_seconds", "Unix time at which the last successful scheduled backup began, or 0.", float64(state.SuccessUnixMs)/1000)
	s.Gauge("hawser_backup_revision", "Revision of the last successful scheduled backup, or 0.", float64(state.Revision))
	s.Flag("hawser_backup_failing", "1 if the last scheduled backup or its pruning failed, or if a restore would refuse to choose a backup.", state.Error != "")
}
