package simulation

import (
	"context"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proxy/move"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// movedClients are clients of the source that use the guest before its promotion (R19). They enter the product
// at a server's gate, as the gRPC handlers do.
type movedClients struct {
	// busy counts their calls and streams under way.
	busy int
	puts []*movedPut
}

type movedPut struct {
	value string
	// revision is 0 unless the source's answer has arrived. local is set if the gate has left the put to the tenant.
	revision int64
	local    bool
}

func (a *arrival) forwards() bool { return a.w.opt.Seed%5 != 0 }

func (a *arrival) startMovedClients() {
	for _, act := range []func(context.Context, *move.Move){
		a.forwardPut, a.forwardPut, a.forwardRead, a.forwardRenewal, newMovedStream(a, 2).run, newMovedStream(a, 10).run,
	} {
		a.repeatMoved(act)
	}
}

// repeatMoved runs act on one server after another, until the tenant opens.
func (a *arrival) repeatMoved(act func(context.Context, *move.Move)) {
	a.w.time.after(a.w.upTo(300*time.Millisecond), func() {
		if a.opened != nil {
			return
		}
		n := a.w.pickServer()
		if n == nil || !n.up() {
			a.repeatMoved(act)
			return
		}
		moves := &n.front().Gates.Moves
		n.tasks.group.Go(func(*background.Task) {
			if m := moves.Of(a.tenant.Id); m != nil && a.opened == nil {
				a.moved.busy++
				act(moves.Context, m)
				a.moved.busy--
			}
			a.repeatMoved(act)
		})
	})
}

// atSource returns an attempt that sets local in place of a call that is left to the tenant.
func atSource(local *bool, call func(context.Context, standby.Session) error) standby.Attempt {
	return func(ctx context.Context, source *standby.Source) error {
		if *local = source == nil; *local {
			return nil
		}
		return call(ctx, source.As(""))
	}
}

// answered reports whether a call has the source's answer. Without faults, none may fail, unless its
// server has stopped, as a removed member does.
func (a *arrival) answered(ctx context.Context, m *move.Move, local bool, err error) bool {
	a.w.note("forwarded call: local %t, %v", local, err)
	if err != nil && a.faultless && ctx.Err() == nil {
		a.w.failed(fmt.Errorf("a moved client's call has failed without a fault (R19): %w", err))
	}
	a.w.sightings.count(heldCall, local && m.Switch() != nil)
	a.w.sightings.count(forwardedCall, !local && err == nil)
	return !local && err == nil
}

func (a *arrival) forwardPut(ctx context.Context, m *move.Move) {
	put := &movedPut{value: fmt.Sprint("moved-", len(a.moved.puts))}
	a.moved.puts = append(a.moved.puts, put)
	req, resp := &pb.PutRequest{Key: keyAt(a.w.rng.IntN(keyCount)), Value: []byte(put.value)}, new(pb.PutResponse)
	err := m.Gate.Write(ctx, nil, atSource(&put.local, func(ctx context.Context, s standby.Session) error {
		return s.Call(ctx, pb.KV_Put_FullMethodName, req, resp)
	}))
	if a.answered(ctx, m, put.local, err) {
		put.revision = resp.Header.Revision
	}
}

func (a *arrival) forwardRead(ctx context.Context, m *move.Move) {
	before, local, resp := a.source.revision, false, new(pb.RangeResponse)
	err := m.Gate.Read(ctx, nil, atSource(&local, func(ctx context.Context, s standby.Session) error {
		resp.Reset()
		return s.Call(ctx, pb.KV_Range_FullMethodName, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}, resp)
	}))
	if !a.answered(ctx, m, local, err) {
		return
	}
	same := func(x, y *mvccpb.KeyValue) bool { return proto.Equal(x, y) }
	if revision := resp.Header.Revision; revision < before || !slices.EqualFunc(resp.Kvs, a.source.at(revision), same) {
		a.w.failed(fmt.Errorf("a forwarded read that began at revision %d has got {%v} (R19)", before, resp))
	}
}

func (a *arrival) forwardRenewal(ctx context.Context, m *move.Move) {
	id, local := a.source.someLease(), false
	var resp *pb.LeaseKeepAliveResponse
	err := m.Gate.Renew(ctx, atSource(&local, func(ctx context.Context, s standby.Session) (err error) {
		resp, err = s.KeepAlive(ctx, id)
		return err
	}))
	if ttl, lives := a.source.leases[id]; a.answered(ctx, m, local, err) && lives && resp.TTL != ttl {
		a.w.failed(fmt.Errorf("the renewal of a lease of %d s has got {%v} (R19)", ttl, resp))
	}
}

// awaitMovedClients requires that the promotion ends all calls and streams, and that no put is lost or repeated.
func (a *arrival) awaitMovedClients() error {
	if err := a.await("the moved clients", func() bool { return a.moved.busy == 0 }); err != nil {
		return err
	}
	applied := map[string][]int64{}
	for _, v := range a.source.history {
		applied[string(v.Value)] = append(applied[string(v.Value)], v.Revision)
	}
	for _, put := range a.moved.puts {
		at := applied[put.value]
		if len(at) > 1 || put.local && len(at) > 0 || put.revision != 0 && !slices.Contains(at, put.revision) {
			return fmt.Errorf("the source has applied the forwarded put %+v at %v (R19)", *put, at)
		}
	}
	return nil
}
