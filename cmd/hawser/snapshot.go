package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/scratch"
)

func snapshotCommand(a *app) *cobra.Command {
	cmd := group("snapshot", "Save, inspect and restore snapshot files of Hawser or etcd", "status and restore take the flags of 'etcdutl snapshot'.")
	cmd.AddCommand(snapshotSaveCommand(a), snapshotStatusCommand(a), snapshotRestoreCommand(a))
	return cmd
}

const skipVersionCheckUsage = "read a snapshot of a later etcd 3 than this release knows, as if the schema had not changed"

func snapshotStatusCommand(a *app) *cobra.Command {
	var opts etcdfile.ReadOptions
	cmd := &cobra.Command{Use: "status FILE", Short: "Verify a snapshot and print its hash, revision, keys and size", Args: cobra.ExactArgs(1)}
	format := "simple"
	cmd.Flags().VarP(choice(&format, "simple", "table", "json", "fields"), "write-out", "w", "output format")
	cmd.Flags().BoolVar(&opts.SkipVersionCheck, "skip-version-check", false, skipVersionCheckUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		status, err := a.readSnapshotStatus(cmd.Context(), args[0], opts)
		if err == nil {
			printSnapshotStatus(&a.out, status, format)
		}
		return unchangedIfInterrupted(err)
	}
	return cmd
}

func (a *app) readSnapshotStatus(ctx context.Context, path string, opts etcdfile.ReadOptions) (status etcdfile.Status, err error) {
	file, err := os.Open(path)
	if err != nil {
		return status, err
	}
	defer file.Close()
	interrupted := func(int) error { return ctx.Err() }
	snapshot, err := opts.ReadFile(file)
	if err == nil {
		err = snapshot.VerifyChecksum(interrupted)
	}
	if errors.Is(err, etcdfile.ErrNoChecksum) {
		warn(a.stderr, "the file has no checksum, so only its structure is checked.")
		err = nil
	}
	if err == nil {
		status, err = snapshot.Status(scratch.Temporary(".", filepath.Dir(path)), interrupted)
	}
	if err != nil {
		return status, fmt.Errorf("%s: %w", path, err)
	}
	return status, nil
}

func printSnapshotStatus(out *output, s etcdfile.Status, format string) {
	version := config.PlainText(s.Version)
	row := []string{fmt.Sprintf("%x", s.Hash), fmt.Sprint(s.Revision), fmt.Sprint(s.TotalKey), humanize.Bytes(uint64(s.TotalSize)), version}
	switch format {
	case "json":
		out.format = outputJSON
		out.json(s)
	case "table":
		out.table([]string{"HASH", "REVISION", "TOTAL KEYS", "TOTAL SIZE", "VERSION"}, [][]string{row})
	case "fields":
		out.line("\"Hash\" : %d\n\"Revision\" : %d\n\"Keys\" : %d\n\"Size\" : %d\n\"Version\" : %s", s.Hash, s.Revision, s.TotalKey, s.TotalSize, version)
	default:
		out.line("%s", strings.Join(row, ", "))
	}
}

// restoreFlags describe the member whose data directory a restore or a recovery creates.
type restoreFlags struct {
	node.RestoreConfig
	peerURLs, replicas string
	markCompacted      bool
}

func snapshotRestoreCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "restore FILE",
		Short: "Create a member's data directory from a snapshot",
		Long: `Run this on every member of the new cluster, with the same file and the same
flags except --name, --data-dir and --initial-advertise-peer-urls.`,
		Args: cobra.ExactArgs(1),
	}
	f, flags := new(restoreFlags), cmd.Flags()
	flags.SortFlags = false
	f.addMemberFlags(flags)
	flags.BoolVar(&f.SkipHashCheck, "skip-hash-check", false, "do not verify the checksum; needed for a file from an etcd data directory")
	flags.BoolVar(&f.SkipVersionCheck, "skip-version-check", false, skipVersionCheckUsage)
	addCorruptionFlag(cmd, &f.RestoreOptions.AllowCorruptData)
	flags.String("wal-dir", "", "no effect: the WAL is kept in the data directory")
	flags.Uint64("initial-memory-map-size", 0, "no effect")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := f.parse(); err != nil {
			return failf(exitUsage, "%w", err)
		}
		path := args[0]
		if info, err := os.Stat(path); err == nil && info.Mode()&os.ModeNamedPipe != 0 { // Opening it could take for ever.
			return fmt.Errorf("%s is a pipe; save the snapshot in a file first", path)
		}
		r, err := f.create(a, func(target datadir.Target) (datadir.Restored, error) {
			return datadir.Restore(cmd.Context(), path, target)
		})
		if err != nil {
			return err
		}
		if r.UnleasedKeys > 0 {
			fmt.Fprintf(a.stderr, "Warning: %d keys have a lease that is not in the snapshot. As in etcd, they do not expire.\n", r.UnleasedKeys)
		}
		a.out.line("Restored revision %d into %s (keys: %d, leases: %d, ranges: %d, cluster: %x, member: %x)",
			r.Revision, config.PlainText(f.DataDir), r.Keys, r.Leases, r.Ranges, r.ClusterID, r.NodeID)
		return nil
	}
	return cmd
}

func addCorruptionFlag(cmd *cobra.Command, allow *bool) {
	cmd.Flags().BoolVar(allow, string(risk.AllowCorruptData), false, "accept a snapshot of an etcd that had a CORRUPT alarm")
}

// addMemberFlags adds the flags that describe the new member.
func (f *restoreFlags) addMemberFlags(flags *pflag.FlagSet) {
	flags.StringVar(&f.DataDir, "data-dir", "", `directory to create; it must be missing or empty (default "NAME.hawser")`)
	flags.StringVar(&f.Name, "name", config.DefaultName, "name of this member")
	flags.StringVar(&f.InitialCluster, "initial-cluster", "", "members of the new cluster, as NAME=URL,... (default: this member alone)")
	flags.StringVar(&f.InitialClusterToken, "initial-cluster-token", config.DefaultClusterToken, "token from which the member IDs are derived")
	flags.StringVar(&f.peerURLs, "initial-advertise-peer-urls", config.DefaultPeerURL, "peer URLs of this member")
	flags.StringVar(&f.replicas, "replicas", "auto", "replicas of each range, as for the server")
	flags.StringSliceVar(&f.Backups.Founders.Labels, "member-label", nil, config.MemberLabelUsage)
	flags.StringSliceVar(&f.Backups.Founders.Disks, "member-disk", nil, config.MemberDiskUsage)
	flags.Uint64Var(&f.BumpRevision, "bump-revision", 0, "add this to the revision; needs --mark-compacted")
	flags.BoolVar(&f.markCompacted, "mark-compacted", false, "mark the bumped revision as compacted, so that watchers list again")
}

// parse completes RestoreConfig from the other flags and checks it.
func (f *restoreFlags) parse() (err error) {
	if f.markCompacted != (f.BumpRevision > 0) {
		return errors.New("give --bump-revision and --mark-compacted together")
	}
	if f.Replicas = config.ReplicasAuto; f.replicas != "auto" {
		if f.Replicas, err = strconv.Atoi(f.replicas); err != nil || f.Replicas < 1 || f.Replicas > 7 {
			return errors.New("--replicas must be auto, or a number from 1 to 7")
		}
	}
	for text := range strings.SplitSeq(f.peerURLs, ",") {
		u, err := url.Parse(strings.TrimSpace(text))
		if err != nil {
			return fmt.Errorf("--initial-advertise-peer-urls: %w", err)
		}
		f.InitialAdvertisePeerURLs = append(f.InitialAdvertisePeerURLs, *u)
	}
	f.EnsureDefaults()
	_, err = f.Target()
	return err
}

// create has restore build the member's directory, and shows its progress and warnings.
func (f *restoreFlags) create(a *app, restore func(datadir.Target) (datadir.Restored, error)) (datadir.Restored, error) {
	target, err := f.Target()
	if err != nil {
		return datadir.Restored{}, err
	}
	bar := newStageMeter(a.stderr)
	target.Progress = bar.update
	defer a.writingFiles()()
	done, err := restore(target)
	if bar.end(err == nil); err != nil {
		return done, unchangedIfInterrupted(err)
	}
	for _, warning := range done.Warnings {
		warn(a.stderr, warning)
	}
	return done, nil
}
