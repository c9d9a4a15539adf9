package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/expbackoff"
)

// The pause between two polls starts short, for small jobs, and doubles up to a limit.
const (
	firstPoll   = 20 * time.Millisecond
	slowestPoll = 500 * time.Millisecond
)

// sendFunc makes one call that is safe to repeat.
type sendFunc func(context.Context, *admin) error

// leave closes the connection, and makes its endpoint the last choice: a server that is cut off from its cluster
// still accepts connections. Without a connection, it is the first endpoint that goes last.
func (c *connection) leave() {
	next := min(1, len(c.endpoints))
	if c.isOpen {
		next = slices.Index(c.endpoints, c.srv.endpoint) + 1
	}
	c.close()
	c.endpoints = slices.Concat(c.endpoints[next:], c.endpoints[:next])
}

// try makes one call. retry says whether the same call may succeed later or elsewhere.
func (c *connection) try(ctx context.Context, send sendFunc) (retry bool, err error) {
	srv, err := c.open(ctx)
	if err != nil {
		return exitCodeIs(err, exitNoAnswer), err
	}
	ctx, cancel := context.WithTimeout(ctx, srv.timeout)
	defer cancel()
	err = send(ctx, srv)
	switch status.Code(err) {
	case codes.Unavailable, codes.DeadlineExceeded, codes.ResourceExhausted, codes.Unauthenticated:
		retry = true // a new connection also logs in again
	default:
		retry = errors.Is(rpctypes.Error(err), rpctypes.ErrAuthOldRevision)
	}
	if retry {
		c.leave()
	}
	return retry, srv.explain(err)
}

// tryEach repeats a call once on each endpoint at most. unanswered means that a server may have received it.
func (c *connection) tryEach(ctx context.Context, send sendFunc) (unanswered bool, err error) {
	for tried := 1; ; tried++ {
		if _, err := c.open(ctx); err != nil { // It has tried every endpoint.
			return unanswered && exitCodeIs(err, exitNoAnswer), err
		}
		if unanswered, err = c.try(ctx, send); !unanswered || tried == len(c.endpoints) {
			return unanswered, err
		}
	}
}

// lookUp is tryEach for a call of the admin service that changes nothing.
func lookUp[Req, Resp any](ctx context.Context, c *connection, method adminCall[Req, Resp], req Req) (resp Resp, err error) {
	_, err = c.tryEach(ctx, func(ctx context.Context, srv *admin) (err error) {
		resp, err = method(srv, ctx, req)
		return err
	})
	return resp, err
}

// change is tryEach for a call that changes something. If its result is ambiguous, the error ends with advice.
func (c *connection) change(ctx context.Context, send sendFunc, advice string) error {
	unanswered, err := c.tryEach(ctx, send)
	switch {
	case err != nil && ctx.Err() != nil:
		return failf(exitInterrupted, "interrupted; %s", advice)
	case unanswered:
		return fmt.Errorf("%w; %s", err, advice)
	}
	return err
}

// poll repeats a call until done, through failovers and the loss of endpoints. It gives up, with unanswered, when no
// server has answered for retryFor.
func (c *connection) poll(ctx context.Context, retryFor time.Duration, meter *jobMeter, send sendFunc, done func() bool) (unanswered bool, _ error) {
	answered := time.Now()
	for pause := firstPoll; !done(); pause = expbackoff.NextPause(pause, firstPoll, slowestPoll) {
		if !background.Sleep(ctx, pause) {
			return false, ctx.Err()
		}
		switch retry, err := c.try(ctx, send); {
		case err == nil:
			answered = time.Now()
		case ctx.Err() != nil:
		case !retry || time.Since(answered) > retryFor:
			return retry, err
		default:
			meter.notify("no answer from the cluster; retrying")
		}
	}
	return false, nil
}
