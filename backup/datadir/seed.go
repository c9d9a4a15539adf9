package datadir

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"strings"
	"time"
	"unicode"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
)

// Seed carries out --restore-from: it starts the founders of a cluster from one point of a backup.
type Seed struct {
	// Open opens the backups.
	Open func(context.Context) (archive.Location, error)
	// Backup, unless empty, is the ID of the only backup to consider.
	Backup string
	// Revision is 0 for the newest.
	Revision   int64
	AllowEmpty bool
	// KeepsHistory is true if the revision is not bumped.
	KeepsHistory bool
	// IgnoreNewest names the newest file, if the operator accepts that Backup or Revision discards it.
	IgnoreNewest string
	// Running, unless 0, is the ID of the cluster that other founders have already started. Its backups are newer than
	// the founders' choice, and do not count. The caller must found no other cluster.
	Running uint64
	Logger  *zap.Logger
}

// choice names a point for all founders, even if its backup grows. The revision is not enough: later
// files may have the same one, with other users and leases.
type choice struct {
	Backup   string `json:"backup"`
	Files    int    `json:"files"`
	Revision int64  `json:"revision"`
}

// Choose returns the argument of Restore, or nil if the cluster is to start empty.
func (s Seed) Choose(ctx context.Context) ([]byte, error) {
	location, err := s.Open(ctx)
	if err != nil {
		return nil, err
	}
	point, err := location.Find(archive.Selector{Backup: archive.IDOf(s.Backup), Revision: s.Revision, Without: s.Running})
	switch {
	case errors.Is(err, archive.ErrEmpty):
		return nil, s.checkEmptyStart(location.Store, err)
	case errors.Is(err, archive.ErrAmbiguous) && s.Revision == 0:
		return nil, fmt.Errorf("%w (a server takes it as --restore-backup)", err)
	case errors.Is(err, archive.ErrNotCovered) && s.Revision != 0:
		return nil, fmt.Errorf("--restore-revision: %w (remove the flag to restore the newest backup; a server takes --backup as --restore-backup)", err)
	case errors.Is(err, archive.ErrNotCovered), errors.Is(err, archive.ErrDamaged):
		return nil, fmt.Errorf("%w (a server takes these as --restore-revision and --restore-backup)", err)
	case err != nil:
		return nil, err
	}
	// The flag of an earlier restore is easily left in a unit file or a pod template.
	flag := s.choosingFlag()
	if newest := point.Successor(s.KeepsHistory); flag != "" && newest != nil && newest.Name() != s.IgnoreNewest {
		return nil, fmt.Errorf("%s would discard the data of cluster %x, which may have been restored from there and was backed up "+
			"at revision %d on %s: remove %[1]s and give --restore-backup=%[5]s to restore that data, or add --restore-ignore-newest=%[6]s to discard it",
			flag, newest.ClusterID, newest.Revision, newest.Time.UTC().Format(time.RFC3339), newest.Backup, newest.Name())
	}
	return json.Marshal(choice{point.File().Backup, len(point.Files), point.Revision})
}

// choosingFlag names the flag that selects something else than the newest point, or returns "".
func (s Seed) choosingFlag() string {
	switch {
	case s.Revision != 0:
		return "--restore-revision"
	case s.Backup != "":
		return "--restore-backup"
	}
	return ""
}

func isInvisible(r rune) bool { return r == ' ' || !unicode.IsPrint(r) }

// checkEmptyStart returns nil if a location without a backup is to give an empty cluster.
func (s Seed) checkEmptyStart(store archive.Store, empty error) error {
	if flag := s.choosingFlag(); flag != "" {
		return fmt.Errorf("%s: %w", flag, empty)
	}
	if name := store.String(); path.Ext(name) == ".hbk" || strings.TrimFunc(name, isInvisible) != name {
		return fmt.Errorf("%w; --restore-from takes the location of backups, without a file's name or a final blank", empty)
	}
	if !s.AllowEmpty {
		return fmt.Errorf("%w; to start an empty cluster in this case, add --restore-allow-empty", empty)
	}
	s.Logger.Warn("--restore-from has no backup; starting an empty cluster")
	return nil
}

// Restore builds a founder's data directory from what Choose returned, on any founder. It replaces
// the remains of an interrupted restore. accept may reject the new cluster's ID. After
// an error the directory has no data.
func (s Seed) Restore(ctx context.Context, chosen []byte, target Target, accept func(clusterID uint64) error) error {
	point, err := s.find(ctx, chosen)
	if err != nil {
		return err
	}
	s.Logger.Info("restoring a backup", zap.String("file", point.File().Name()), zap.Int64("revision", point.Revision), zap.Time("saved", point.File().Time))
	target.Progress = logProgress(s.Logger)
	job := newJob(target, backup.NewPointRestore, point)
	staging, err := engine.BeginImport(job.fs(), job.Dir)
	if err != nil {
		return err
	}
	restored, err := job.run(ctx, staging, accept)
	if err != nil {
		return fmt.Errorf("restore backup %s: %w", point.File().Backup, err)
	}
	s.Logger.Info("restored a backup", zap.Stringer("cluster-id", placementpb.NodeID(restored.ClusterID)), zap.Int64("revision", restored.Revision),
		zap.Int64("keys", restored.Keys), zap.Int("leases-with-unknown-ttl", len(restored.UnknownLeases)), zap.Strings("warnings", restored.Warnings))
	return nil
}

func (s Seed) find(ctx context.Context, chosen []byte) (*archive.Point, error) {
	var c choice
	if err := json.Unmarshal(chosen, &c); err != nil {
		return nil, fmt.Errorf("the founders' choice of a backup is unreadable: %w", err)
	}
	location, err := s.Open(ctx)
	if err != nil {
		return nil, err
	}
	point, err := location.Find(archive.Selector{Backup: c.Backup, Revision: c.Revision})
	if err != nil {
		return nil, err
	} else if !point.EndAt(c.Files) {
		return nil, fmt.Errorf("%w with the %d files of %q that the founders chose; give all of them the same --restore-from", archive.ErrNotCovered, c.Files, c.Backup)
	}
	return point, nil
}
