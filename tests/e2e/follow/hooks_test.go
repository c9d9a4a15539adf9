package follow

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/followwire"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// asFollower has a cluster answer reads from its own copy, in any phase but the load.
func asFollower(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, followwire.FollowerHeader, followwire.TakesHolds)
}

// The points at which a test can act.
const (
	beforeIdentify     = "before the source is identified"
	beforeRevision     = "before the revision is read"
	beforeSnapshot     = "before the snapshot of a load"
	afterSnapshot      = "after the snapshot of a load"
	beforeAuthSnapshot = "before a snapshot for the users"
	beforeCount        = "before all keys are counted"
	beforeFence        = "before the fence"
	afterFence         = "after the fence"
	afterDrain         = "after the drain"
	beforeRelease      = "before the release"
)

// hooks run once each, in the follower's task, around its calls to the real source.
type hooks struct {
	pending sync.Map
	// misread is a key whose value the source seems to have lost.
	misread string
	// elsewhere, unless nil, is where all endpoints lead.
	elsewhere atomic.Pointer[adminpb.FollowSource]
	// blind hides the source's fences.
	blind atomic.Bool
	// watchRevisions is follow.Options.WatchRevisions.
	watchRevisions int64
	// watchedFrom is the first revision of the last watch. The watch from stalledAt delivers nothing.
	watchedFrom, stalledAt atomic.Int64
	// paused keeps the watch from reading on, and held says that this has taken effect.
	paused, held atomic.Bool
	// exchange, unless nil, returns what the follower gets in place of a snapshot.
	exchange func(*load.Snapshot) (*load.Snapshot, error)
	// storageVersion, unless empty, is the one that the source seems to have.
	storageVersion string
}

func (h *hooks) at(point string, f func(*background.Task) error) { h.pending.Store(point, f) }

func (h *hooks) run(t *background.Task, point string) error {
	if f, ok := h.pending.LoadAndDelete(point); ok {
		return f.(func(*background.Task) error)(t)
	}
	return nil
}

// always is at for every time. It returns the times at which the point was reached.
func (h *hooks) always(point string, f func(*background.Task) error) <-chan time.Time {
	reached := make(chan time.Time, 1000)
	var again func(*background.Task) error
	again = func(t *background.Task) error {
		h.at(point, again)
		select {
		case reached <- t.Now():
		default:
		}
		return f(t)
	}
	h.at(point, again)
	return reached
}

// freeze stops the task at a point until its node ends, and closes the channel there.
func (h *hooks) freeze(point string) <-chan struct{} {
	reached := make(chan struct{})
	h.at(point, func(t *background.Task) error {
		close(reached)
		t.Sleep(background.Forever)
		return context.Canceled
	})
	return reached
}

type dialer = func(*adminpb.FollowSource) (follow.Source, error)

func (h *hooks) around(dial dialer) dialer {
	return func(settings *adminpb.FollowSource) (follow.Source, error) {
		source, err := dial(cmp.Or(h.elsewhere.Load(), settings))
		return &hookedSource{Source: source, hooks: h}, err
	}
}

type hookedSource struct {
	follow.Source
	hooks *hooks
	// fencers are the tasks that have raised a fence.
	fencers sync.Map
}

func (s *hookedSource) Identify(t *background.Task) (standby.SourceIdentity, error) {
	if err := s.hooks.run(t, beforeIdentify); err != nil {
		return standby.SourceIdentity{}, err
	}
	id, err := s.Source.Identify(t)
	id.StorageVersion = cmp.Or(s.hooks.storageVersion, id.StorageVersion)
	return id, err
}

func (s *hookedSource) Watch(t *background.Task, from int64) (standby.SourceStream, error) {
	stream, err := s.Source.Watch(t, from)
	s.hooks.watchedFrom.Store(from)
	return hookedStream{stream, s.hooks, from}, err
}

type hookedStream struct {
	standby.SourceStream
	hooks *hooks
	from  int64
}

func (s hookedStream) Next(t *background.Task, timeout time.Duration) (standby.SourceChanges, error) {
	if s.hooks.paused.Load() {
		s.hooks.held.Store(true)
		t.Sleep(min(timeout, 10*time.Millisecond))
		return standby.SourceChanges{}, nil
	}
	changes, err := s.SourceStream.Next(t, timeout)
	if s.hooks.stalledAt.Load() == s.from {
		return standby.SourceChanges{}, err
	}
	return changes, err
}

func (s *hookedSource) Revision(t *background.Task) (int64, error) {
	if err := s.hooks.run(t, beforeRevision); err != nil {
		return 0, err
	}
	return s.Source.Revision(t)
}

func (s *hookedSource) Snapshot(t *background.Task, opts load.Options) (*load.Snapshot, error) {
	if err := s.hooks.run(t, beforeSnapshot); err != nil {
		return nil, err
	}
	snapshot, err := s.Source.Snapshot(t, opts)
	if err == nil {
		err = s.hooks.run(t, afterSnapshot)
	}
	if err == nil && s.hooks.exchange != nil {
		return s.hooks.exchange(snapshot)
	}
	return snapshot, err
}

func (s *hookedSource) AuthSnapshot(t *background.Task, opts load.Options) (load.SnapshotAuth, error) {
	if err := s.hooks.run(t, beforeAuthSnapshot); err != nil {
		return load.SnapshotAuth{}, err
	}
	return s.Source.AuthSnapshot(t, opts)
}

func (s *hookedSource) Fence(t *background.Task, token uint64) error {
	if err := s.hooks.run(t, beforeFence); err != nil {
		return err
	}
	if err := s.Source.Fence(t, token); err != nil {
		return err
	}
	s.fencers.Store(t, true)
	return s.hooks.run(t, afterFence)
}

func (s *hookedSource) Fences(t *background.Task) ([]uint64, error) {
	if _, ok := s.fencers.LoadAndDelete(t); ok {
		if err := s.hooks.run(t, afterDrain); err != nil {
			return nil, err
		}
	}
	if s.hooks.blind.Load() {
		return nil, nil
	}
	return s.Source.Fences(t)
}

func (s *hookedSource) Release(t *background.Task, token uint64) error {
	if err := s.hooks.run(t, beforeRelease); err != nil {
		return err
	}
	return s.Source.Release(t, token)
}

func (s *hookedSource) Range(t *background.Task, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	if r.CountOnly {
		if err := s.hooks.run(t, beforeCount); err != nil {
			return nil, err
		}
	}
	resp, err := s.Source.Range(t, r)
	for _, kv := range resp.GetKvs() {
		if string(kv.Key) == s.hooks.misread {
			kv.Value = nil
		}
	}
	return resp, err
}
