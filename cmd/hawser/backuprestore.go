package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// backupRestore is `backup restore`.
type backupRestore struct {
	env
	dir           string
	identityFiles []string
	selector      archive.Selector
	time          string
	// unknownTTL is for leases whose TTL no file has.
	unknownTTL time.Duration

	member      restoreFlags
	memberFlags *pflag.FlagSet

	prefix   string
	existing online.Existing
	// toPrefix is nil unless it is given.
	toPrefix []byte
	toTenant string
	preview  preview
}

func backupRestoreCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "restore LOCATION",
		Short: "Create a member's data directory from a backup, or restore a prefix into a running cluster",
		Long: `Without --prefix, run this on every member of the new cluster, with the same files and
the same flags except --name, --data-dir and --initial-advertise-peer-urls. The new cluster bumps
its revision when it first starts, so that watchers list their keys again.

With --prefix, the keys are written to the cluster at --endpoints as new writes. To take back a
recent mistake in that cluster, use 'hawser undo' instead.`,
		Args: cobra.ExactArgs(1),
	}
	r := &backupRestore{existing: online.Fail, memberFlags: pflag.NewFlagSet("member", pflag.ContinueOnError)}
	flags := cmd.Flags()
	flags.SortFlags, r.memberFlags.SortFlags = false, false
	flags.Int64Var(&r.selector.Revision, "revision", 0, "revision to restore (default: the newest)")
	flags.StringVar(&r.time, "time", "", "restore the newest file written at or before this time or, with --prefix, an age such as 10m")
	flags.StringVar(&r.selector.Backup, "backup", "", "consider only the backup with this ID, or with this file")
	durationVar(flags, &r.unknownTTL, "unknown-lease-ttl", backup.DefaultUnknownLeaseTTL*time.Second, "TTL of a lease that has keys at the revision and is in no file")
	addExposureFlag(cmd, &r.member.AllowExposedKeys)
	addIdentityFlag(cmd, &r.identityFiles)
	a.out.addFlag(cmd)
	r.member.addMemberFlags(r.memberFlags)
	r.memberFlags.Lookup("bump-revision").Usage = "add exactly this to the revision; 0 keeps the revisions and the history (default: a bump that never repeats a revision)"
	r.memberFlags.Lookup("mark-compacted").Hidden = true // Every bump does that.
	flags.AddFlagSet(r.memberFlags)
	flags.StringVar(&r.prefix, "prefix", "", `write the keys with this prefix into a running cluster; "" means all keys`)
	flags.Func("to-prefix", "replace --prefix in the restored keys with this `string`", func(text string) error {
		r.toPrefix = append([]byte{}, text...)
		return nil
	})
	a.keyFormat.addFlag(cmd)
	flags.StringVar(&r.toTenant, "to-tenant", "", "replace --prefix in the restored keys with this tenant's prefix; --to-prefix then lies within it")
	flags.Var(choice(&r.existing, online.Fail, online.Keep, online.Overwrite, online.Replace), "existing", "what to do if the prefix has keys")
	r.preview.addFlags(cmd)
	r.env = a.newEnv(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := r.parse(flags); err != nil {
			return failf(exitUsage, "%w", err)
		}
		r.dir = args[0]
		restore := r.restoreMember
		if flags.Changed("prefix") {
			restore = r.restorePrefix
			r.selector.Keys = backup.Keys(rangepb.PrefixSpan([]byte(r.prefix)))
		}
		return withBackupExitCode(unchangedIfInterrupted(r.run(cmd.Context(), restore)))
	}
	return cmd
}

// run finds the point that the flags select, and restores it.
func (r *backupRestore) run(ctx context.Context, restore func(context.Context, *archive.Point) error) error {
	location, err := openBackups(ctx, r.dir, r.identityFiles)
	if err != nil {
		return err
	}
	point, err := location.Find(r.selector)
	if err != nil {
		return err
	}
	return restore(ctx, point)
}

// parse rejects the flags of the other kind of restore, which show that the user meant that kind.
func (r *backupRestore) parse(flags *pflag.FlagSet) (err error) {
	flags.Visit(func(f *pflag.Flag) {
		switch prefix := flags.Changed("prefix"); {
		case prefix && r.memberFlags.Lookup(f.Name) != nil:
			err = fmt.Errorf("--%s describes a new cluster, and --prefix restores into a running one; give only one", f.Name)
		case !prefix && (slices.Contains([]string{"existing", "key-format", "dry-run", "yes", "list-all"}, f.Name) || strings.HasPrefix(f.Name, "to-") || r.conn.flags.Lookup(f.Name) != nil):
			err = fmt.Errorf("--%s is for a restore into a running cluster; add --prefix, or leave it out", f.Name)
		}
	})
	switch {
	case err != nil:
		return err
	case flags.Changed("revision") && flags.Changed("time"):
		return errors.New("give --revision or --time, not both")
	case flags.Changed("revision") && r.selector.Revision < 1:
		return errors.New("--revision must be above zero")
	case flags.Changed("to-tenant") && (r.toTenant == "" || !utf8.ValidString(r.toTenant)):
		return errors.New("--to-tenant must name a tenant")
	case r.unknownTTL < time.Second:
		return errors.New("--unknown-lease-ttl must be at least 1s")
	case flags.Changed("time"):
		if r.selector.Time, err = r.parseTime(flags.Changed("prefix")); err != nil {
			return err
		}
	}
	r.member.BumpAtStart = !flags.Changed("bump-revision")
	if r.member.BumpAtStart || !flags.Changed("mark-compacted") {
		r.member.markCompacted = r.member.BumpRevision > 0
	}
	r.selector.Backup = archive.IDOf(withoutQuotes(r.selector.Backup))
	return errors.Join(r.decodePrefixes(), r.member.parse())
}

// parseTime reads --time. The members of a new cluster might not agree on an age or on a local time.
func (r *backupRestore) parseTime(ofPrefix bool) (time.Time, error) {
	if age, err := clock.ParseDuration(r.time); err == nil && age > 0 && ofPrefix {
		return time.Now().Add(-age), nil
	}
	at, err := clock.ParseTimestamp(r.time, time.Now())
	switch {
	case errors.Is(err, clock.ErrTimestampSyntax) || err == nil && at.IsZero():
		return time.Time{}, errors.New("--time must be a time such as 2026-01-31T08:30:00Z, or with --prefix an age such as 10m")
	case err != nil:
		return time.Time{}, fmt.Errorf("--time: %w", err)
	case at.Local && !ofPrefix:
		return time.Time{}, fmt.Errorf("--time must be the same on every member, so give it with an offset; here it is %s", at.Echo())
	case at.Local:
		fmt.Fprintf(r.stderr, "--time: taken as %s.\n", at.Echo())
	}
	return at.Time, nil
}

// decodePrefixes replaces the text of --prefix and --to-prefix with the keys that it stands for.
func (r *backupRestore) decodePrefixes() error {
	prefix, err := r.decodeKey(r.prefix)
	if err != nil {
		return fmt.Errorf("--prefix: %w", err)
	}
	r.prefix = string(prefix)
	if len(r.toPrefix) == 0 {
		return nil
	}
	to, err := r.decodeKey(string(r.toPrefix))
	if err != nil {
		return fmt.Errorf("--to-prefix: %w", err)
	}
	r.toPrefix = notNil(to)
	return nil
}

// pointJSON is the JSON of `backup restore`: the point, and then the rest. The revision was current at or before the time.
func pointJSON(p *archive.Point, rest object) object {
	return append(object{{"backup", p.File().Backup}, {"backup_revision", p.Revision}, {"time", timeText(p.File().Time)}}, rest...)
}

func pointText(p *archive.Point) string {
	return fmt.Sprintf("revision %d of backup %s (saved at %s)", p.Revision, p.File().Backup, timeText(p.File().Time))
}

func (r *backupRestore) warnOfUnknownLeases(ids []int64) {
	if len(ids) == 0 {
		return
	}
	names := each(ids, func(id int64) string { return fmt.Sprintf("%016x", id) })
	fmt.Fprintf(r.stderr, "Warning: no backup file has the TTL of these leases: %s. They got %v (--unknown-lease-ttl); "+
		"their keys are deleted after that time unless a client renews them.\n", risk.Few(names, 10), r.unknownTTL.Truncate(time.Second))
}

func (r *backupRestore) restoreMember(ctx context.Context, point *archive.Point) error {
	cfg := &r.member
	cfg.UnknownLeaseTTL = int64(r.unknownTTL / time.Second)
	done, err := cfg.create(r.app, func(target datadir.Target) (datadir.Restored, error) {
		return datadir.RestoreBackup(ctx, point, target)
	})
	if err != nil {
		return err
	}
	r.warnOfUnknownLeases(done.UnknownLeases)
	// The revision is a lower bound if the cluster bumps it at its first start.
	r.out.json(pointJSON(point, object{
		{"revision", done.Revision}, {"data_dir", cfg.DataDir}, {"cluster_id", done.ClusterID}, {"member_id", done.NodeID},
		{"keys", done.Keys}, {"leases", done.Leases}, {"ranges", done.Ranges}, {"unknown_leases", len(done.UnknownLeases)},
	}))
	revision := strconv.FormatInt(done.Revision, 10)
	if cfg.BumpAtStart {
		revision = "bumped at the first start"
	}
	r.out.line("Restored %s into %s (revision: %s, keys: %d, leases: %d, ranges: %d, cluster: %x, member: %x)",
		pointText(point), config.PlainText(cfg.DataDir), revision, done.Keys, done.Leases, done.Ranges, done.ClusterID, done.NodeID)
	return nil
}
