// Package past reads the earlier revisions of some keys, from the cluster and, where that has compacted them, from its
// backups. It lists their history and changes, and plans an undo. It never holds all keys in memory, or uses another
// cluster's backup.
package past

import (
	"context"
	"errors"
	"math"
	"time"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/internal/kube"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

var (
	// ErrNotKept means that neither the cluster nor a backup has a revision, or knows a time.
	ErrNotKept = errors.New("the history does not go back that far")
	// ErrFuture means that the cluster has not reached a revision or a time.
	ErrFuture = errors.New("lies in the future")
)

// Change is one version of a key.
type Change struct {
	Key      []byte
	Revision int64
	// Version counts the puts since the key's creation. It is 0 for a delete.
	Version int64
	Lease   int64
	// Size is that of the value. Value may be empty unless values were asked for.
	Size  int64
	Value []byte
}

// IsDelete reports whether the change deleted the key.
func (c *Change) IsDelete() bool { return c.Version == 0 }

// IsDeletion also covers the puts of a Kubernetes object that is being deleted. It needs the value.
func (c *Change) IsDeletion() bool { return c.IsDelete() || kube.IsBeingDeleted(c.Value) }

// Config says what a Source reads.
type Config struct {
	Conn grpc.ClientConnInterface
	// Timeout bounds each request except streams.
	Timeout time.Duration
	Keys    Keys
	// Location is that of the backups. If it is empty, that of the cluster's scheduled backups is used.
	Location string
	// List reads the catalog of a location. It is called only if the cluster lacks something.
	List  func(ctx context.Context, location string) (*archive.Catalog, error)
	Space scratch.Space
	// Progress is told the finished fraction of each long stage, and Warn what is doubtful.
	Progress func(stage backup.Stage, fraction float64)
	Warn     func(text string)
}

// Source is the past of some keys, up to the revision at which it was opened. It is not safe for concurrent use.
type Source struct {
	cfg     Config
	cover   cover
	cluster *adminpb.DescribePastResponse
	// marks are the cluster's, and the backups' once those are listed.
	marks clock.Marks
	// observed are the marks without the dates of backup files. More revisions may precede such a date than its file has.
	observed clock.Marks
	// withoutKeys: the cluster is asked nothing that needs the ranges of the keys.
	withoutKeys bool
	// backups is nil until they are needed.
	backups *backups
}

// Open asks the cluster how far back its history of the keys goes. It fails unless the user may read them all.
func Open(ctx context.Context, cfg Config) (*Source, error) {
	s := &Source{cfg: cfg, cover: cfg.Keys.cover()}
	var err error
	s.cluster, s.marks, err = s.describe(ctx, 0)
	s.observed = s.marks
	return s, err
}

// describe asks for the present revision, the marks from a revision on, and the history that all spans have.
func (s *Source) describe(ctx context.Context, firstDated int64) (cluster *adminpb.DescribePastResponse, _ clock.Marks, _ error) {
	for _, span := range s.cover.spans {
		key, end := interval(span)
		one, err := call(ctx, s, adminpb.NewPastClient(s.cfg.Conn).DescribePast, &adminpb.DescribePastRequest{Key: key, RangeEnd: end, FirstDated: firstDated, Provenance: cluster == nil, WithoutKeys: s.withoutKeys})
		switch {
		case err != nil:
			return nil, nil, err
		case cluster == nil:
			cluster, firstDated = one, math.MaxInt64
		case one.OldestState > cluster.OldestState:
			cluster.OldestState, cluster.OldestChange = one.OldestState, one.OldestChange
		}
	}
	marks, err := clock.DecodeMarks(cluster.Marks)
	return cluster, marks, err
}

// later returns the same source up to the cluster's revision at this moment.
func (s *Source) later(ctx context.Context) (_ *Source, err error) {
	later := *s
	later.cluster, _, err = s.describe(ctx, s.Revision())
	return &later, err
}

// call makes a read. It repeats one that is not answered, which may then reach another server.
func call[Req, Resp any](ctx context.Context, s *Source, rpc func(context.Context, Req, ...grpc.CallOption) (Resp, error), req Req) (Resp, error) {
	return tenancy.Repeat(ctx, s.cfg.Timeout, tenancy.Unanswered, rpc, req)
}

// Revision returns the present one.
func (s *Source) Revision() int64 { return s.cluster.Revision }

// KeptAfter returns the revision after which the cluster has all changes of the keys.
func (s *Source) KeptAfter() int64 { return s.cluster.OldestChange - 1 }

// isCompacted reports whether the cluster may have lost changes. A tenant has none from before its creation.
func (s *Source) isCompacted() bool {
	return s.cluster.OldestState > 1 && s.cluster.OldestChange == s.cluster.OldestState
}

func (s *Source) newSorter() *scratch.Sorter {
	return scratch.NewSorter(s.cfg.Space, scratch.DefaultSortBytes)
}
