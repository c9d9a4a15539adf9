// Package past reads the earlier revisions of some keys, from the cluster and, where that has compacted them,
// from its backups. It holds no more than a page of them in memory.
package past

import (
	"bytes"
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/scratch"
	"github.com/hawser-kv/hawser/internal/tenancy/bulkload"
	"github.com/hawser-kv/hawser/internal/timing/revtime"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

var (
	// ErrNotKept means that neither the cluster nor a backup has a revision, or knows a time.
	ErrNotKept = errors.New("the history does not go back that far")
	// ErrFuture means that the cluster has not reached a revision or a time.
	ErrFuture = errors.New("lies in the future")
)

// Keys are one key, or all keys with a prefix.
type Keys struct {
	Key      []byte
	IsPrefix bool
}

// interval returns the key and the range end of a request.
func (k Keys) interval() (key, end []byte) {
	if !k.IsPrefix {
		return k.Key, nil
	}
	if len(k.Key) == 0 {
		return []byte{0}, []byte{0}
	}
	for i := len(k.Key) - 1; i >= 0; i-- {
		if k.Key[i] < 0xff {
			return k.Key, append(bytes.Clone(k.Key[:i]), k.Key[i]+1)
		}
	}
	return k.Key, []byte{0}
}

// inBackup returns the same keys for a search among backups.
func (k Keys) inBackup() backup.Keys {
	if k.IsPrefix {
		return backup.KeysWithPrefix(k.Key)
	}
	return backup.Keys{Start: k.Key, End: append(bytes.Clone(k.Key), 0)}
}

func (k Keys) include(key []byte) bool {
	return bytes.HasPrefix(key, k.Key) && (k.IsPrefix || len(key) == len(k.Key))
}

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
	cluster *adminpb.DescribePastResponse
	// marks are the cluster's, and the backups' once those are listed.
	marks revtime.Marks
	// observed are the marks without the dates of backup files. More revisions may precede such a date than its file has.
	observed revtime.Marks
	// backups is nil until they are needed.
	backups *backups
}

// Open asks the cluster how far back its history of the keys goes. It fails unless the user may read them all.
func Open(ctx context.Context, cfg Config) (*Source, error) {
	s := &Source{cfg: cfg}
	var err error
	s.cluster, s.marks, err = s.describe(ctx, 0)
	s.observed = s.marks
	return s, err
}

func (s *Source) describe(ctx context.Context, firstDated int64) (*adminpb.DescribePastResponse, revtime.Marks, error) {
	key, end := s.cfg.Keys.interval()
	cluster, err := call(ctx, s, adminpb.NewPastClient(s.cfg.Conn).DescribePast, &adminpb.DescribePastRequest{Key: key, RangeEnd: end, FirstDated: firstDated, Provenance: true})
	if err != nil {
		return nil, nil, err
	}
	marks, err := revtime.Decode(cluster.Marks)
	return cluster, marks, err
}

// call makes a read. It repeats one that is not answered, which may then reach another server.
func call[Req, Resp any](ctx context.Context, s *Source, rpc func(context.Context, Req, ...grpc.CallOption) (Resp, error), req Req) (Resp, error) {
	return bulkload.Call(ctx, bulkload.Client{Timeout: s.cfg.Timeout, Transient: bulkload.Unanswered}, rpc, req)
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
