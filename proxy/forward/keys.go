package forward

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// Write returns the gate that lets a follower hold, reject or forward a write. A forwarded one leaves its list, and
// passes onItsWay instead.
func (f *Follower) Write(onItsWay ...proxy.KeyGate) proxy.KeyGate {
	return f.divert(onItsWay, f.sendWrite)
}

// Compaction is Write for a compaction.
func (f *Follower) Compaction(onItsWay ...proxy.KeyGate) proxy.KeyGate {
	return f.divert(onItsWay, f.sendCompaction)
}

// A sender is the last gate of a call that goes to the source.
type sender func(context.Context, *standby.Source, proxy.KeyCall) proxy.KeyOutcome

// divert returns a gate that passes a call on while the cluster is a primary, and otherwise through onItsWay to send.
func (f *Follower) divert(onItsWay []proxy.KeyGate, send sender) proxy.KeyGate {
	toSource := func(source *standby.Source) []proxy.KeyGate {
		last := func(ctx context.Context, k proxy.KeyCall) proxy.KeyOutcome { return send(ctx, source, k) }
		return append(slices.Clip(onItsWay), last)
	}
	return func(ctx context.Context, k proxy.KeyCall) (out proxy.KeyOutcome) {
		local := k.Ahead
		reserve := func() (func(), error) { return k.Reserve(ctx) }
		out.Err = f.standby.Write(ctx, reserve, func(ctx context.Context, source *standby.Source) error {
			began := f.standby.Mark()
			k.Ahead = local
			if source != nil {
				k.Ahead = toSource(source)
			}
			out = k.Attempt(ctx)
			onlyRead := out.Err == nil && source == nil && k.Compaction == nil && !out.Result.Changes()
			if onlyRead {
				return proxy.ToGRPC(f.standby.Current(ctx, began))
			}
			return proxy.ToGRPC(out.Err)
		})
		if out.Err != nil && out.Share != nil {
			out.Share.Release()
		}
		return out
	}
}

// sendWrite has the source run a write as the client has sent it. After an error it may have been applied.
func (f *Follower) sendWrite(ctx context.Context, source *standby.Source, k proxy.KeyCall) proxy.KeyOutcome {
	res, share, err := f.write(ctx, source, k.Asked)
	k.SampleStored(ctx, res)
	return proxy.KeyOutcome{Result: res, Share: share, Err: err, Ambiguous: err != nil}
}

// write forwards a put, a delete or a transaction, and waits until it has come back.
func (f *Follower) write(ctx context.Context, source *standby.Source, req *mvcc.Request) (*mvcc.Result, *router.Share, error) {
	res, method, message, resp := CallOf(req)
	if err := f.call(ctx, source, method, message, resp); err != nil {
		return nil, nil, err
	}
	share, err := f.client.Count(ctx, resp)
	if err != nil {
		return nil, nil, err
	}
	f.standby.Written(ctx, resp.GetHeader().Revision)
	return res, share, nil
}

// sendCompaction compacts the source, which must not forget what this cluster has yet to receive.
func (f *Follower) sendCompaction(ctx context.Context, source *standby.Source, k proxy.KeyCall) proxy.KeyOutcome {
	if err := f.standby.CatchUp(ctx, source); err != nil {
		return proxy.KeyOutcome{Err: err}
	}
	call := k.Compaction
	call.Response = &pb.CompactionResponse{}
	return proxy.KeyOutcome{Err: f.call(ctx, source, pb.KV_Compact_FullMethodName, call.Request, call.Response)}
}

// Read holds a read until the local cluster may answer it, and withholds a result that a load or a fence has overtaken.
func (f *Follower) Read(ctx context.Context, k proxy.KeyCall) proxy.KeyOutcome {
	began, err := f.beforeRead(ctx, &k)
	if err != nil {
		return proxy.KeyOutcome{Err: err}
	}
	out := k.Next(ctx)
	if out.Err != nil {
		return out
	}
	if err := f.afterRead(ctx, began, k.Asked, out.Result.Response().GetHeader()); err != nil {
		out.Share.Release()
		return proxy.KeyOutcome{Err: err}
	}
	return out
}

// Stream is Read for a RangeStream. It checks each chunk before it is sent.
func (f *Follower) Stream(ctx context.Context, k proxy.KeyCall) proxy.KeyOutcome {
	began, err := f.beforeRead(ctx, &k)
	if err != nil {
		return proxy.KeyOutcome{Err: err}
	}
	send, asked := k.SendChunk, k.Asked
	k.SendChunk = func(chunk *pb.RangeResponse) error {
		if err := f.afterRead(ctx, began, asked, chunk.Header); err != nil {
			return err
		}
		return send(chunk)
	}
	return k.Next(ctx)
}

// beforeRead returns when a request that only reads may run on the local cluster. afterRead needs its result.
func (f *Follower) beforeRead(ctx context.Context, k *proxy.KeyCall) (standby.Mark, error) {
	req := k.Asked
	began, state := f.standby.Mark(), f.standby.State()
	switch {
	case state.Mode == standby.Primary:
		return began, nil
	case req.IsSerializable():
		f.standby.Expect(ctx, req.Range.GetRevision())
		return began, f.standby.Complete()
	case state.Source == nil && req.Range != nil && proxy.IsHealthProbe(req.Range):
		return began, f.standby.Ready(ctx)
	}
	return began, f.standby.Linearize(ctx, func() (func(), error) { return k.Reserve(ctx) })
}

// afterRead returns an error if a load or a fence has overtaken a read. The header is nil in a
// stream's chunks but the last.
func (f *Follower) afterRead(ctx context.Context, began standby.Mark, req *mvcc.Request, header *pb.ResponseHeader) error {
	switch {
	case !req.IsSerializable():
		return f.standby.Current(ctx, began)
	case header == nil:
		return f.standby.Complete()
	}
	return f.standby.CompleteAt(header.Revision)
}
