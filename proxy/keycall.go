package proxy

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/router"
)

// A KeyGate answers a call of the KV service itself, or passes it on with Next, perhaps repeatedly. The client gets an
// error that is a gRPC status as it is. Inside a *refusal (refusals.go), it is logged too.
//
// Unlike a Gate, it takes no handler, so that a put and a get allocate nothing on their way.
type KeyGate func(context.Context, KeyCall) KeyOutcome

// KeyCall is a request of the KV service on its way through the gates. It is passed by value, so that it needs no
// allocation, and a gate's changes reach only the gates behind it.
type KeyCall struct {
	// Ahead are the gates that it has yet to pass. A gate may replace them, to send it another way.
	Ahead  []KeyGate
	Caller guard.Caller
	// Asked is the client's request. Stored is its translation for the caller, from Translate on.
	Asked, Stored *mvcc.Request
	// SendChunk is set for a RangeStream, and Compaction for a Compact, whose Asked is empty. Neither needs a result in
	// its outcome. A gate may answer a stream with one, which is sent as the only chunk.
	SendChunk  func(*pb.RangeResponse) error
	Compaction *Compaction

	s *kvServer
	// scanner is nil unless the call is an admitted read of several keys.
	scanner *admission.Scanner
}

// KeyOutcome is the answer to a KeyCall.
type KeyOutcome struct {
	Result *mvcc.Result
	// Share holds the result's memory. A gate that drops the result releases it.
	Share *router.Share
	Err   error
	// Ambiguous says that a write may have been applied despite Err.
	Ambiguous bool
}

// Next passes the call to the next gate.
func (k KeyCall) Next(ctx context.Context) KeyOutcome {
	first := k.Ahead[0]
	k.Ahead = k.Ahead[1:]
	return first(ctx, k)
}

// Attempt is Next for a gate that may repeat it. After a failure the router may still hold the request, so the call
// goes on with a copy.
func (k *KeyCall) Attempt(ctx context.Context) KeyOutcome {
	out := k.Next(ctx)
	if out.Err != nil {
		k.Asked = new(*k.Asked)
	}
	return out
}

// Reserve counts the memory of a call that waits outside admission.
func (k *KeyCall) Reserve(ctx context.Context) (release func(), _ error) {
	if k.Compaction != nil {
		return k.s.ReserveCall(ctx, admission.Write)()
	}
	return k.s.admitter.reserveKeys(ctx, k.Caller.Principal(), k.Asked)
}

// SampleStored shows `hawser top` a call that a gate has answered in place of Execute. res is nil if it has failed.
func (k *KeyCall) SampleStored(ctx context.Context, res *mvcc.Result) {
	k.s.sampling(ctx, &k.Caller).request(k.Stored, res)
}

// SampleAsked is SampleStored for a gate before Translate.
func (k *KeyCall) SampleAsked(ctx context.Context, res *mvcc.Result) {
	k.s.sampling(ctx, &k.Caller).untranslated(&k.Caller).request(k.Asked, res)
}
