package online

import (
	"context"
	"errors"
	"time"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// The steps of Create, for a caller with its own schedule. They need no Watch service.

// BreakOf returns why a backup cannot be continued, or "" if err does not say that.
func BreakOf(err error) Reason {
	if broken := new(breakError); errors.As(err, &broken) {
		return broken.reason
	}
	return ""
}

// Continues returns an error for BreakOf unless the cluster has the history that ends with last.
func (c Cluster) Continues(ctx context.Context, last *archive.File) error {
	witnessed := *last
	witnessed.LastChange = nil
	if err := c.continues(ctx, &witnessed); err != nil || len(last.LastChange) == 0 {
		return err
	}
	found := errors.New("found the last change")
	err := c.stream(ctx, last.Revision-1, func(h *adminpb.BackupHeader) error {
		return sameCluster(h.ClusterId, last.ClusterID)
	}, func(v *mvcc.Version) error {
		switch { // Changes come in the order of their revisions.
		case v.Revision != last.Revision:
			return otherHistory(last.Revision)
		case last.MatchesChange(v.Key, v.Number, v.Value):
			return found
		}
		return nil
	})
	switch {
	case errors.Is(err, found):
		return nil
	case err == nil:
		return otherHistory(last.Revision)
	}
	return asBreak(err, last.Revision)
}

// AddIncrement adds a file to a backup that the cluster continues, even if nothing has changed. Its
// error may be one for BreakOf.
func (c Cluster) AddIncrement(ctx context.Context, dir *archive.Dir, parent *archive.Head) (*archive.Head, error) {
	in := newIncrement(dir.NewIncrement(parent), parent.File.ClusterID, parent.File.Revision)
	defer in.Discard()
	if err := in.fetch(ctx, c, func(*archive.Writer) {}); err != nil {
		return nil, err
	}
	return in.commit(ctx, c, parent, true)
}

// AddFull starts a new backup where Succeed has placed it. While it copies, it
// collects the later changes once per interval.
func (c Cluster) AddFull(ctx context.Context, dir *archive.Dir, s Succession, interval time.Duration) (*archive.Head, error) {
	j := &job{Options: Options{Interval: interval, Observer: unobserved{}}, dir: dir, cluster: c}
	if err := j.addFull(ctx, s, Requested); err != nil {
		return nil, err
	}
	return j.head, nil
}

type unobserved struct{}

func (unobserved) StartingFull(string)         {}
func (unobserved) Progress(int64, int64)       {}
func (unobserved) Wrote(*archive.File, Reason) {}
func (unobserved) Unchanged(*archive.File)     {}
func (unobserved) Pruned([]string, error)      {}
func (unobserved) Retrying(error)              {}
