package proxy

import (
	"cmp"
	"context"
	"errors"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/standby"
	"github.com/hawser-kv/hawser/proxy/tenant"
)

// The gates that each kind of call passes, in order. An interceptor has applied the user limit before, and the
// router and the range have the remaining rows of "The gates of a write" in ARCHITECTURE.md.
var (
	// writeGates see every put, delete and transaction that may change a key, an import's too. To add a rule for these, write a keyGate
	// in a file of its own and list it here. Behind translate it has the stored keys, and before passAdmission a write
	// that it rejects has not waited for a turn.
	writeGates = []keyGate{
		passFollower,
		passMove,
		retryAfterOutage,
		translate,
		passPrefixQuota,
		passAdmission,
		passQuota,
		execute,
	}
	// The handler of a read asks the follower before and after the gates.
	readGates       = []keyGate{passMove, retryAfterOutage, translate, passAdmission, execute}
	streamGates     = []keyGate{passMove, retryAfterOutage, translate, passAdmission, executeStream}
	compactionGates = []keyGate{passFollower, moveCompaction, retryAfterOutage, admitCompaction, executeCompaction}
)

// A keyGate answers a call itself, or passes it on with next, perhaps repeatedly. The client gets an error that
// is a gRPC status as it is. Inside a *refusal (refusals.go), it is logged too.
type keyGate func(context.Context, keyCall) keyOutcome

// keyCall is a request of the KV service on its way through the gates. It is passed by value, so that it needs no
// allocation, and a gate's changes reach only the gates behind it.
type keyCall struct {
	s *kvServer
	// gates are those ahead.
	gates  []keyGate
	caller caller
	// asked is the client's request, and stored its translation for space.
	asked, stored *mvcc.Request
	space         tenant.Space
	// source is where a follower forwards the call, or nil.
	source *standby.Source
	// moving says that the caller's tenant had a move when the call arrived.
	moving bool
	// stream is set for a RangeStream, and compaction for a Compact, whose asked is empty. Neither has a result in its
	// outcome, except a stream that a move's source has answered.
	stream     *streamCall
	compaction *compactionCall
	// scanner is nil unless the call is an admitted read of several keys.
	scanner *admission.Scanner
}

// keyOutcome is the answer to a keyCall.
type keyOutcome struct {
	res   *mvcc.Result
	share *router.Share
	err   error
	// ambiguous says that a write may have been applied despite err.
	ambiguous bool
}

func (k keyCall) next(ctx context.Context) keyOutcome {
	first := k.gates[0]
	k.gates = k.gates[1:]
	return first(ctx, k)
}

// attempt is next for a gate that may repeat it. After a failure the router may still hold the request, so the call
// goes on with a copy.
func (k *keyCall) attempt(ctx context.Context) keyOutcome {
	out := k.next(ctx)
	if out.err != nil {
		k.asked = new(*k.asked)
	}
	return out
}

// reserve counts the memory of a call that waits outside admission.
func (k *keyCall) reserve(ctx context.Context, req *mvcc.Request) (release func(), _ error) {
	if k.compaction != nil {
		return k.s.gate.reserveCall(ctx, admission.Write)()
	}
	return k.s.gate.reserveKeys(ctx, k.caller.principal(), req)
}

// passFollower lets a follower cluster hold or reject a write, or name the source to which it goes.
func passFollower(ctx context.Context, k keyCall) (out keyOutcome) {
	follower := k.s.Standby
	reserve := func() (func(), error) { return k.reserve(ctx, k.asked) }
	out.err = follower.Write(ctx, reserve, func(ctx context.Context, source *standby.Source) error {
		began := follower.Mark()
		k.source = source
		out = k.attempt(ctx)
		if out.err == nil && source == nil && k.compaction == nil && !out.res.Changes() { // it has only read
			return toGRPC(follower.Current(ctx, began))
		}
		return toGRPC(out.err)
	})
	if out.err != nil && out.share != nil {
		out.share.Release()
	}
	return out
}

// passMove counts a tenant's call, and has the source answer it while the tenant moves in (R19).
func passMove(ctx context.Context, k keyCall) (out keyOutcome) {
	k.s.tenants.count(k.caller.space.ID())
	k.moving = k.s.Guard.moveOf(&k.caller) != nil
	if k.moving {
		k.caller, out.res, out.share, out.err = k.s.forward.moveKeys(ctx, k.caller, k.asked)
		if out.res != nil {
			k.s.sampling(ctx, &k.caller).untranslated(&k.caller).request(k.asked, out.res)
		}
		if out.res != nil || out.err != nil {
			return out
		}
	}
	return k.next(ctx)
}

// retryAfterOutage makes a call for an unavailable range wait here, outside the quotas and admission.
func retryAfterOutage(ctx context.Context, k keyCall) (out keyOutcome) {
	writes := !k.asked.IsReadOnly()
	out.err = k.s.Router.Gated(ctx, writes, func(ctx context.Context) error {
		out = k.attemptForTenant(ctx)
		return out.err
	})
	if writes && isFailedProposal(out.err) {
		k.s.Metrics.proposalsFailed.Inc()
	}
	return out
}

// attemptForTenant is attempt, and starts over if the caller's tenant has changed, or if a replica has yet to reach
// the switch of its move.
func (k *keyCall) attemptForTenant(ctx context.Context) keyOutcome {
	for {
		out := k.attempt(ctx)
		switch {
		case k.moving && k.stream == nil && k.asked.Range.GetSerializable() && errors.Is(out.err, tenancy.ErrBehind):
			k.asked.Range = proto.CloneOf(k.asked.Range)
			k.asked.Range.Serializable = false
		case errors.Is(out.err, errTenantChanged):
			if k.caller, out.err = k.s.Guard.who(ctx); out.err != nil {
				return out
			}
		default:
			return out
		}
	}
}

// translate gives a request the stored keys and lease ids (R15), and rejects an import from a future revision (R18).
func translate(ctx context.Context, k keyCall) keyOutcome {
	k.space = k.caller.space
	k.stored = k.space.Request(k.asked)
	if importsAhead(k.stored.Import, k.s.Router) {
		return keyOutcome{err: mvcc.ErrFutureRev}
	}
	return k.next(ctx)
}

// passAdmission waits for the fair turn of a call that runs in this cluster, and charges its work to the caller.
func passAdmission(ctx context.Context, k keyCall) (out keyOutcome) {
	if k.source != nil {
		return k.next(ctx)
	}
	ctx, pass, err := k.s.gate.enterKeys(ctx, &k.caller, k.stored)
	if err != nil {
		return keyOutcome{err: err}
	}
	streams := k.stream != nil && pass.scanner != nil
	if streams {
		pass.scanner.KeepsLittle = true
	}
	defer func() {
		pass.leave(ctx, out.res)
		if streams { // Its bytes were charged as they were sent.
			ratesOf(k.s.Limiter, &k.caller).spend(work{rows: pass.scanner.Rows})
			return
		}
		k.s.chargeWork(ctx, &k.caller, k.stored, pass.scanner, out.res)
	}()
	k.scanner = pass.scanner
	return k.next(ctx)
}

// passQuota rejects puts for which this node has no space.
func passQuota(ctx context.Context, k keyCall) keyOutcome {
	if bytes, charged := QuotaCharge(k.stored); charged {
		if k.s.lacksSpace(ctx, bytes) {
			return keyOutcome{err: cmp.Or(ctx.Err(), router.ErrNoSpace)}
		}
		defer k.s.Alarms.Written(bytes)
	}
	return k.next(ctx)
}

// execute runs a call here and translates its result, or sends it to the follower's source, which does both.
func execute(ctx context.Context, k keyCall) keyOutcome {
	if k.source != nil {
		res, share, err := k.s.forward.write(ctx, k.source, k.asked)
		k.s.sampling(ctx, &k.caller).request(k.stored, res)
		return keyOutcome{res: res, share: share, err: err, ambiguous: err != nil}
	}
	res, share, err := k.s.run(ctx, k.caller, k.space, k.stored, k.scanner)
	if err != nil {
		return keyOutcome{err: err, ambiguous: isFailedProposal(err) || ctx.Err() != nil}
	}
	if err := k.space.Result(res); err != nil {
		share.Release()
		return keyOutcome{err: err}
	}
	return keyOutcome{res: res, share: share}
}
