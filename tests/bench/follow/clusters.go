package main

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/delay"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// waitLimit bounds a load, a promotion and the wait for a revision.
const waitLimit = 15 * time.Minute

var largeQuota = []string{"--quota-backend-bytes", "8589934592"}

// source is a cluster of etcd.
type source struct {
	*harness.Cluster
	// distant are the addresses at which the members are a delay away.
	distant []string
}

// startSource starts a cluster, which the caller stops. Its forwarders end with ctx.
func startSource(ctx context.Context, o *options, members int) (*source, error) {
	c, err := harness.Start(ctx, processes.Options{Binary: o.etcd, Dir: o.dir, Members: members, Flags: largeQuota})
	if err != nil {
		return nil, err
	}
	s := &source{Cluster: c}
	for _, m := range c.Members {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			c.Stop()
			return nil, err
		}
		go delay.Forward(ctx, l, func() (net.Conn, error) { return m.Dial(ctx) }, o.Delay)
		s.distant = append(s.distant, "http://"+l.Addr().String())
	}
	return s, nil
}

func (s *source) revision(ctx context.Context) (int64, error) {
	r, err := pb.NewKVClient(s.Conns[0]).Range(ctx, &pb.RangeRequest{Key: []byte(probeKey)})
	return r.GetHeader().GetRevision(), err
}

// compact removes all history, so that a snapshot has one version of each key.
func (s *source) compact(ctx context.Context) error {
	revision, err := s.revision(ctx)
	if err == nil {
		_, err = pb.NewKVClient(s.Conns[0]).Compact(ctx, &pb.CompactionRequest{Revision: revision, Physical: true})
	}
	return err
}

// follower is a cluster of Hawser.
type follower struct {
	*harness.Cluster
	binary string
}

// startFollower starts an empty cluster, which the caller stops.
func startFollower(ctx context.Context, o *options, flags ...string) (*follower, error) {
	c, err := harness.Start(ctx, processes.Options{Binary: o.hawser, Dir: o.dir, Members: o.Members, Flags: append(flags, largeQuota...)})
	if err != nil {
		return nil, err
	}
	if err := c.AwaitVersion(ctx); err != nil {
		c.Stop()
		return nil, err
	}
	return &follower{c, o.hawser}, nil
}

// command runs `hawser follow`.
func (f *follower) command(ctx context.Context, args ...string) error {
	return f.run(ctx, append([]string{"follow"}, args...)...)
}

// run runs a command of `hawser` against the first node.
func (f *follower) run(ctx context.Context, args ...string) error {
	ctx, cancel := context.WithTimeout(ctx, waitLimit)
	defer cancel()
	args = append(args, "--endpoints", f.Members[0].Client)
	if out, err := exec.CommandContext(ctx, f.binary, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("hawser %s %s: %w\n%s%s", args[0], args[1], err, out[max(0, len(out)-2048):], f.logs())
	}
	return nil
}

func (f *follower) logs() (text string) {
	for _, m := range f.Members {
		text += fmt.Sprintf("\nthe log of %s ends:\n%s", m.Name, m.Log(1024))
	}
	return text
}

// load starts to follow, and waits until all nodes have the source's revision.
func (f *follower) load(ctx context.Context, s *source) error {
	if err := f.command(ctx, "start", "--source", strings.Join(s.distant, ","), "--wait"); err != nil {
		return err
	}
	return f.catchUp(ctx, s)
}

// catchUp puts a key into the source, and waits until a watcher of all keys has it on each node.
// Such a watcher also waits for the tombstones of a large delete, which are written after its commit.
func (f *follower) catchUp(ctx context.Context, s *source) error {
	ctx, cancel := context.WithTimeout(ctx, waitLimit)
	defer cancel()
	put, err := pb.NewKVClient(s.Conns[0]).Put(ctx, &pb.PutRequest{Key: []byte(probeKey)})
	if err != nil {
		return err
	}
	err = harness.Together(ctx, len(f.Conns), func(ctx context.Context, node int) error {
		request := &pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}, StartRevision: put.Header.Revision}
		return watch(ctx, pb.NewWatchClient(f.Conns[node]), request, func(*mvccpb.KeyValue) bool { return false })
	})
	if err != nil {
		return fmt.Errorf("waiting for revision %d: %w%s", put.Header.Revision, err, f.logs())
	}
	return nil
}

// watch passes each event to more, until that returns false.
func watch(ctx context.Context, c pb.WatchClient, request *pb.WatchCreateRequest, more func(*mvccpb.KeyValue) bool) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := c.Watch(ctx)
	if err != nil {
		return err
	}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: request}}); err != nil {
		return err
	}
	for {
		r, err := stream.Recv()
		if err != nil {
			return err
		}
		if r.Canceled {
			return fmt.Errorf("the watch was cancelled: %v", r)
		}
		for _, e := range r.Events {
			if !more(e.Kv) {
				return nil
			}
		}
	}
}

// cpuOf returns the CPU time that a cluster uses while do runs.
func cpuOf(c *harness.Cluster, do func() error) (time.Duration, error) {
	before, err := c.Usages()
	if err != nil {
		return 0, err
	}
	if err := do(); err != nil {
		return 0, err
	}
	after, err := c.Usages()
	return after.Sum().CPU - before.Sum().CPU, err
}
