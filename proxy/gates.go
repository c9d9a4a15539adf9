package proxy

import (
	"cmp"
	"context"
	"errors"

	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/router"
)

// This package's gates for the KV service are here, in quota.go, rangestream.go and compact.go. AddOns has their order.

// RetryAfterOutage makes a call for an unavailable range wait here, outside the quotas and admission.
func RetryAfterOutage(ctx context.Context, k KeyCall) (out KeyOutcome) {
	writes := !k.Asked.IsReadOnly()
	out.Err = k.s.Router.Gated(ctx, writes, func(ctx context.Context) error {
		out = k.Attempt(ctx)
		return out.Err
	})
	if writes && isFailedProposal(out.Err) {
		k.s.Metrics.proposalsFailed.Inc()
	}
	return out
}

// Translate gives a request the stored keys and lease ids of its caller (R15). It starts over if those change.
func Translate(ctx context.Context, k KeyCall) KeyOutcome {
	for {
		k.Stored = k.Caller.Space.Request(k.Asked)
		out := k.Attempt(ctx)
		if !errors.Is(out.Err, guard.ErrTenantChanged) {
			return out
		}
		k.Caller, out.Err = k.s.Guard.Who(ctx)
		if out.Err != nil {
			return out
		}
	}
}

// Admit waits for the fair turn of a call, and charges its work to the caller.
func Admit(ctx context.Context, k KeyCall) (out KeyOutcome) {
	ctx, pass, err := k.s.admitter.enterKeys(ctx, &k.Caller, k.Stored)
	if err != nil {
		return KeyOutcome{Err: err}
	}
	streams := k.SendChunk != nil && pass.scanner != nil
	if streams {
		pass.scanner.KeepsLittle = true
	}
	defer func() {
		pass.leave(ctx, out.Result)
		if streams { // Its bytes were charged as they were sent.
			ratesOf(k.s.Limiter, &k.Caller).spend(work{rows: pass.scanner.Rows})
			return
		}
		k.s.chargeWork(ctx, &k.Caller, k.Stored, pass.scanner, out.Result)
	}()
	k.scanner = pass.scanner
	return k.Next(ctx)
}

// CheckQuota rejects puts for which this node has no space.
func CheckQuota(ctx context.Context, k KeyCall) KeyOutcome {
	if bytes, charged := QuotaCharge(k.Stored); charged {
		if k.s.lacksSpace(ctx, bytes) {
			return KeyOutcome{Err: cmp.Or(ctx.Err(), router.ErrNoSpace)}
		}
		defer k.s.Alarms.Written(bytes)
	}
	return k.Next(ctx)
}

// Execute runs a call in this cluster, and translates its result for the caller.
func Execute(ctx context.Context, k KeyCall) KeyOutcome {
	res, share, err := k.s.run(ctx, k.Caller, k.Stored, k.scanner)
	if err != nil {
		return KeyOutcome{Err: err, Ambiguous: isFailedProposal(err) || ctx.Err() != nil}
	}
	if err := k.Caller.Space.Result(res); err != nil {
		share.Release()
		return KeyOutcome{Err: err}
	}
	return KeyOutcome{Result: res, Share: share}
}
