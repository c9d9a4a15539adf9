package past

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
)

const (
	// progressInterval paces the questions whether a watch has passed its last revision.
	progressInterval = 200 * time.Millisecond
	// minSilence is how long a watch may send nothing. A large delete is written out before its events are sent.
	minSilence = 2 * time.Minute
)

// ChangesOptions select changes with After < revision <= UpTo.
type ChangesOptions struct {
	After, UpTo int64
	Values      bool
	// DeletesOnly leaves out the puts, and putsOnly the deletes.
	DeletesOnly, putsOnly bool
}

// Changes visits the changes of the keys, oldest first. It visits none unless all are kept. Errors: ErrNotKept.
func (s *Source) Changes(ctx context.Context, opts ChangesOptions, visit func(Change) error) error {
	opts.After = max(opts.After, 1)
	compacted := min(s.cluster.OldestChange-1, opts.UpTo)
	if opts.After < compacted && s.isCompacted() {
		saved := opts
		saved.UpTo = compacted
		if err := s.savedChanges(ctx, saved, visit); err != nil {
			return err
		}
	}
	opts.After = max(opts.After, compacted)
	return s.watch(ctx, opts, visit)
}

// savedChanges is Changes from the backups.
func (s *Source) savedChanges(ctx context.Context, opts ChangesOptions, visit func(Change) error) error {
	b, err := s.backupsUpTo(ctx, opts.UpTo)
	if err != nil {
		return err
	}
	var parts []part
	m := &meter{progress: s.cfg.Progress, stage: backup.Reading, least: minMeteredBytes}
	for upTo := opts.UpTo; upTo > opts.After; {
		p, covers := b.at(upTo)
		if !covers && p.file == nil {
			return s.notKept(opts.After+1, upTo)
		} else if !covers {
			return s.notKept(max(opts.After, p.file.Revision)+1, upTo)
		}
		parts = append(parts, p)
		m.total += p.file.Size
		upTo = p.after
	}
	return s.sortVersions(oldestFirst, opts.Values, visit, func(found func(*mvcc.Version) error) error {
		upTo := opts.UpTo
		for _, p := range parts {
			wanted := func(v *mvcc.Version) bool {
				return v.Revision > max(p.after, opts.After) && !(opts.DeletesOnly && !v.Tombstone || opts.putsOnly && v.Tombstone)
			}
			if err := s.readFile(ctx, p.file, upTo, m, wanted, found); err != nil {
				return err
			}
			upTo = p.after
		}
		return nil
	})
}

// watch is Changes from the cluster. It merges the changes of the spans.
func (s *Source) watch(ctx context.Context, opts ChangesOptions, visit func(Change) error) error {
	selected := func(c Change) error {
		if !s.cover.exact && !s.cfg.Keys.Includes(c.Key) {
			return nil
		}
		return visit(c)
	}
	if len(s.cover.spans) == 1 {
		return s.watchSpan(ctx, s.cover.spans[0], opts, selected)
	}
	var all cursors
	defer all.close()
	var watches []*cursor[Change]
	for _, span := range s.cover.spans {
		watches = append(watches, newCursor(&all, func(visit func(*Change) error) error {
			return s.watchSpan(ctx, span, opts, func(c Change) error { return visit(&c) })
		}))
	}
	for all.err == nil {
		var oldest *cursor[Change]
		for _, w := range watches {
			if w.head != nil && (oldest == nil || w.head.Revision < oldest.head.Revision) {
				oldest = w
			}
		}
		if oldest == nil {
			return nil
		}
		if err := selected(*oldest.head); err != nil {
			return err
		}
		oldest.advance()
	}
	return all.err
}

// watchOnce is watchSpan on one stream. An ordinary watch gets the user's permissions, limits and fair share.
func (s *Source) watchOnce(ctx context.Context, keys span, opts ChangesOptions, visit func(Change) error) error {
	if opts.After >= opts.UpTo {
		return nil
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	patience := max(s.cfg.Timeout, minSilence)
	watchdog := time.AfterFunc(patience, func() {
		cancel(status.Errorf(codes.DeadlineExceeded, "the server sent nothing for %v", patience))
	})
	defer watchdog.Stop()
	stream, err := pb.NewWatchClient(s.cfg.Conn).Watch(metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader))
	if err != nil {
		return err
	}
	create := &pb.WatchCreateRequest{StartRevision: opts.After + 1, Fragment: true}
	create.Key, create.RangeEnd = interval(keys)
	if opts.DeletesOnly {
		create.Filters = []pb.WatchCreateRequest_FilterType{pb.WatchCreateRequest_NOPUT}
	} else if opts.putsOnly {
		create.Filters = []pb.WatchCreateRequest_FilterType{pb.WatchCreateRequest_NODELETE}
	}
	_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}) // Recv returns the cause.
	for {
		watchdog.Reset(patience)
		m, err := stream.Recv()
		watchdog.Stop()
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err != nil:
			return err
		case m.CompactRevision != 0:
			return fmt.Errorf("the history was compacted while it was read; run the command again: %w", rpctypes.ErrCompacted)
		case m.Canceled:
			return errors.New("the server canceled the watch: " + m.CancelReason)
		case m.Created:
			go askProgress(ctx, stream)
		case len(m.Events) == 0 && m.GetHeader().GetRevision() >= opts.UpTo:
			return nil
		}
		for i, e := range m.Events {
			kv := e.GetKv()
			if kv.GetModRevision() > opts.UpTo {
				return nil
			}
			if err := visit(Change{Key: kv.GetKey(), Revision: kv.GetModRevision(), Version: kv.GetVersion(), Lease: kv.GetLease(), Size: int64(len(kv.GetValue())), Value: kv.GetValue()}); err != nil {
				return err
			}
			if i == len(m.Events)-1 && !m.Fragment && kv.GetModRevision() == opts.UpTo {
				return nil
			}
		}
	}
}

// askProgress asks until the stream ends. A server may answer with a lower revision while the watcher reads history.
func askProgress(ctx context.Context, stream pb.Watch_WatchClient) {
	request := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: new(pb.WatchProgressRequest)}}
	for pause := time.Millisecond; stream.Send(request) == nil; pause = min(2*pause, progressInterval) {
		if !background.Sleep(ctx, pause) {
			return
		}
	}
}
