package follow

import (
	"context"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// asFollower has a cluster answer reads from its own copy, in any phase but the load.
func asFollower(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, standby.FollowerHeader, "1")
}

// The points of a promotion at which a test can act.
const (
	beforeFence   = "before the fence"
	afterFence    = "after the fence"
	afterDrain    = "after the drain"
	beforeRelease = "before the release"
)

// hooks run once each, in the follower's task, around its calls to the real source.
type hooks struct {
	pending sync.Map
	// misread is a key whose value the source seems to have lost.
	misread string
}

func (h *hooks) at(point string, f func(*background.Task) error) { h.pending.Store(point, f) }

func (h *hooks) run(t *background.Task, point string) error {
	if f, ok := h.pending.LoadAndDelete(point); ok {
		return f.(func(*background.Task) error)(t)
	}
	return nil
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
		source, err := dial(settings)
		return &hookedSource{Source: source, hooks: h}, err
	}
}

type hookedSource struct {
	follow.Source
	hooks *hooks
	// fencers are the tasks that have raised a fence.
	fencers sync.Map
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
	return s.Source.Fences(t)
}

func (s *hookedSource) Release(t *background.Task, token uint64) error {
	if err := s.hooks.run(t, beforeRelease); err != nil {
		return err
	}
	return s.Source.Release(t, token)
}

func (s *hookedSource) Range(t *background.Task, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	resp, err := s.Source.Range(t, r)
	for _, kv := range resp.GetKvs() {
		if string(kv.Key) == s.hooks.misread {
			kv.Value = nil
		}
	}
	return resp, err
}
