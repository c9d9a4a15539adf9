package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/past"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// seedMessageBytes ends a message with a backup's keys.
const seedMessageBytes = 256 << 10

// recoverySources are the values of --from.
var recoverySources = map[string]adminpb.RecoverySource{
	"":        adminpb.RecoverySource_RECOVERY_SOURCE_UNSPECIFIED,
	"replica": adminpb.RecoverySource_RECOVERY_SOURCE_REPLICA,
	"backup":  adminpb.RecoverySource_RECOVERY_SOURCE_BACKUP,
	"empty":   adminpb.RecoverySource_RECOVERY_SOURCE_EMPTY,
}

// rangeRecovery is `range recover`.
type rangeRecovery struct {
	env
	key            *rangeKey
	from, location string
	identityFiles  []string
	dryRun         bool
	accepted       map[risk.Flag]*bool

	bar *stageMeter
	// saved is nil unless the keys come from a backup.
	saved *past.Saved
}

func rangeRecoverCommand(e env) *cobra.Command {
	r := &rangeRecovery{env: e}
	cmd := &cobra.Command{
		Use:   "recover ID | --key KEY",
		Short: "Bring back a range that has lost its quorum, while the others serve",
		Long: `Replaces the range with a new one, which has the keys of its best surviving replica. Without
such a replica it has those of the newest backup, and without a backup none. The command first
names what may be lost, and goes on only with your consent. Watchers of the keys must list again.

Use it only if the range's other nodes are gone for good: if they return, they erase their
replicas. It needs a quorum of the meta group; without one, see "hawser recover --help".`,
		Example: "  hawser range recover 7 --dry-run\n  hawser range recover --key /registry/pods/a --allow-lost-writes",
		RunE:    r.run,
	}
	r.key = e.addRangeKey(cmd, keyInsteadOfID, cobra.ExactArgs(1))
	flags := cmd.Flags()
	flags.StringVar(&r.from, "from", "", "source of the keys: replica, backup or empty (default: the first of these that exists)")
	flags.StringVar(&r.location, "backups", "", "directory or s3:// URL of backups (default: the cluster's backup-url)")
	addIdentityFlag(cmd, &r.identityFiles)
	flags.BoolVar(&r.dryRun, "dry-run", false, "only show the source, and what may be lost")
	r.accepted = map[risk.Flag]*bool{
		risk.AllowLostWrites:  flags.Bool(string(risk.AllowLostWrites), false, "accept the loss of writes that clients may have seen succeed"),
		risk.AllowEmptySpans:  flags.Bool(string(risk.AllowEmptySpans), false, "accept the loss of all keys of the range"),
		risk.AllowExposedKeys: flags.Bool(string(risk.AllowExposedKeys), false, "accept that users might read keys that they never had access to"),
	}
	return cmd
}

func (r *rangeRecovery) run(cmd *cobra.Command, args []string) error {
	ctx := cmd.Context()
	source, known := recoverySources[r.from]
	if !known {
		return failf(exitUsage, "--from must be replica, backup or empty")
	}
	id, _, err := r.key.rangeID(ctx, args)
	if err != nil {
		return err
	}
	r.bar = newStageMeter(r.stderr)
	what, plan, err := r.plan(ctx, id, source)
	if err != nil {
		return err
	}
	if r.dryRun {
		r.print(plan)
		return nil
	}
	if err := r.consent(ctx, risk.Check(r.risksOf(plan)...)); err != nil {
		return err
	}
	result, err := r.recover(ctx, what, plan)
	r.bar.keep()
	if err != nil && ctx.Err() != nil {
		return failf(exitInterrupted, "%w; run the command again to complete the recovery", errInterrupted)
	} else if err != nil {
		return r.conn.explainBackup(err)
	}
	r.print(result)
	return nil
}

// plan chooses the source, unless the user has, and returns the request for it with its plan.
func (r *rangeRecovery) plan(ctx context.Context, id uint64, source adminpb.RecoverySource) (*adminpb.PlanRangeRecoveryRequest, *adminpb.RangeRecovery, error) {
	what := &adminpb.PlanRangeRecoveryRequest{RangeId: id, Source: source}
	needsBackup := source == adminpb.RecoverySource_RECOVERY_SOURCE_BACKUP
	if needsBackup { // This plan only tells the keys.
		what.Source = adminpb.RecoverySource_RECOVERY_SOURCE_EMPTY
	}
	plan, err := ask(ctx, r.env, (*admin).PlanRangeRecovery, what)
	if err != nil || plan.Source != adminpb.RecoverySource_RECOVERY_SOURCE_EMPTY || source == adminpb.RecoverySource_RECOVERY_SOURCE_EMPTY {
		return what, plan, err
	}
	saved, err := r.findBackup(ctx, rangepb.Span{Start: plan.Start, End: plan.End})
	switch {
	case errors.Is(err, archive.ErrKey):
		return nil, nil, r.conn.explainBackup(fmt.Errorf("the keys must come from a backup, which needs --identity-file: %w", err))
	case err != nil:
		return nil, nil, r.conn.explainBackup(err)
	case saved.Revision > 0:
		r.saved = saved
		what.Source, what.BackupRevision = adminpb.RecoverySource_RECOVERY_SOURCE_BACKUP, saved.Revision
		plan, err = ask(ctx, r.env, (*admin).PlanRangeRecovery, what)
		return what, plan, err
	case saved.Location != "" && (needsBackup || r.location != ""):
		return nil, nil, failf(exitNotFound, "%s has no backup of this cluster", printable(saved.Location))
	case needsBackup:
		return nil, nil, failf(exitNotFound, "the cluster has no scheduled backups; name others with --backups")
	}
	fmt.Fprintln(r.stderr, "No live node has a usable replica, and there is no scheduled backup. If you have other backups, name them with --backups.")
	return what, plan, nil
}

func (r *rangeRecovery) findBackup(ctx context.Context, keys rangepb.Span) (*past.Saved, error) {
	srv, err := r.connect(ctx)
	if err != nil {
		return nil, err
	}
	return past.FindSaved(ctx, past.Config{
		Conn: srv.conn, Timeout: srv.timeout, Location: r.location, Space: scratch.Temporary("."), Progress: r.bar.update, Warn: r.bar.warn,
		List: func(ctx context.Context, location string) (*archive.Catalog, error) {
			return listBackups(ctx, location, r.identityFiles)
		},
	}, keys)
}

func (r *rangeRecovery) risksOf(plan *adminpb.RangeRecovery) []risk.Risk {
	return each(plan.Risks, func(named *adminpb.RecoveryRisk) risk.Risk {
		given := r.accepted[risk.Flag(named.Flag)]
		return risk.Risk{Flag: risk.Flag(named.Flag), Message: named.Message, Accepted: given != nil && *given}
	})
}

// recover carries out a plan whose risks the user has accepted.
func (r *rangeRecovery) recover(ctx context.Context, what *adminpb.PlanRangeRecoveryRequest, plan *adminpb.RangeRecovery) (*adminpb.RangeRecovery, error) {
	for _, named := range r.risksOf(plan) {
		r.accepted[named.Flag] = new(true)
	}
	srv, err := r.connect(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx) // A stream that ended in any other way would pass for the whole backup.
	defer cancel()
	stream, err := srv.RecoverRange(ctx)
	if err != nil {
		return nil, err
	}
	err = stream.Send(&adminpb.RecoverRangeRequest{
		What: what, Shown: plan, AllowLostWrites: *r.accepted[risk.AllowLostWrites],
		AllowEmptySpans: *r.accepted[risk.AllowEmptySpans], AllowExposedKeys: *r.accepted[risk.AllowExposedKeys],
	})
	if err == nil && r.saved != nil {
		err = r.sendBackup(ctx, stream)
	}
	if err != nil && !errors.Is(err, errAnswered) && err != io.EOF {
		return nil, err
	}
	return stream.CloseAndRecv()
}

// errAnswered means that the server has ended the stream, whose answer says why.
var errAnswered = errors.New("the server has answered")

func (r *rangeRecovery) sendBackup(ctx context.Context, stream adminpb.Admin_RecoverRangeClient) error {
	var rows [][]byte
	size := 0
	flush := func() error {
		err := stream.Send(&adminpb.RecoverRangeRequest{Rows: rows})
		rows, size = nil, 0
		if err == io.EOF {
			return errAnswered
		}
		return err
	}
	err := r.saved.Rows(ctx, func(key, row []byte) error {
		if size+len(key)+len(row) > seedMessageBytes && size > 0 {
			if err := flush(); err != nil {
				return err
			}
		}
		rows, size = append(rows, key, row), size+len(key)+len(row)
		return nil
	})
	if errors.Is(err, errAnswered) {
		return err
	} else if err != nil { // It must not pass for the end of the stream.
		return fmt.Errorf("nothing was changed, because the backup cannot be read: %w", err)
	}
	return flush()
}

// print prints a plan or a result.
func (r *rangeRecovery) print(p *adminpb.RangeRecovery) {
	source := adminpb.EnumWord(p.Source, "RECOVERY_SOURCE_")
	earlier := p.Source == adminpb.RecoverySource_RECOVERY_SOURCE_UNSPECIFIED
	r.out.json(fields(p, "range_ids", "start", "end").
		with("source", nullUnless(!earlier, source)).
		and(p, "node_id", "node_name", "kept_revision", "last_revision", "transactions").
		with("risks", each(p.Risks, func(named *adminpb.RecoveryRisk) object { return fields(named, "flag", "message") })).
		and(p, "new_range_id,null", "first_revision,null", "ended_lease_keys"))

	lost := "range " + numberList(p.RangeIds)
	if len(p.RangeIds) > 1 {
		lost = "ranges " + numberList(p.RangeIds)
	}
	switch {
	case earlier:
		r.out.line("An earlier recovery has replaced %s with range %d. The keys have a quorum.", lost, p.NewRangeId)
	case p.NewRangeId == 0:
		r.out.line("Would replace %s with a new range on %s.", lost, printable(p.NodeName))
	default:
		r.out.line("Replaced %s with range %d on %s. It serves, and the cluster copies it to other nodes.", lost, p.NewRangeId, printable(p.NodeName))
	}
	r.out.line("Keys:        %s up to %s", boundary(p.Start), boundary(p.End))
	if !earlier {
		r.out.line("Source:      %s", r.describeSource(p))
	}
	if p.KeptRevision == p.LastRevision {
		r.out.line("Lost:        nothing")
	} else {
		r.out.line("May be lost: changes at revisions %d to %d", p.KeptRevision+1, p.LastRevision)
		r.out.line("May be torn: any transaction at those revisions that also wrote other keys")
	}
	if len(p.Transactions) > 0 {
		r.out.line("Such as:     those at revisions %s; this list may be incomplete", numberList(p.Transactions))
	}
	if p.EndedLeaseKeys > 0 {
		r.out.line("Deleted:     %s whose leases had ended", risk.Amount(p.EndedLeaseKeys, "key"))
	}
	if p.NewRangeId != 0 {
		r.out.line("History:     begins at revision %d", p.FirstRevision)
	} else if len(p.Risks) > 0 {
		r.out.line("Risks:%s", listRisks(r.risksOf(p)))
	}
}

func (r *rangeRecovery) describeSource(p *adminpb.RangeRecovery) string {
	switch p.Source {
	case adminpb.RecoverySource_RECOVERY_SOURCE_REPLICA:
		return "the replica on " + printable(p.NodeName)
	case adminpb.RecoverySource_RECOVERY_SOURCE_BACKUP:
		return "the backups in " + printable(r.saved.Location) + ", at revision " + strconv.FormatInt(r.saved.Revision, 10)
	}
	return "none; the range comes back empty"
}

func numberList[N int64 | uint64](numbers []N) string {
	return strings.Join(each(numbers, func(n N) string { return fmt.Sprint(n) }), ", ")
}
