package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/timing/doubling"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// Exit codes of the commands that follow a job.
const (
	exitCancelled   = 10  // someone cancelled the job
	exitInterrupted = 130 // Ctrl-C; the job continues
)

// The pause between two polls starts short, for small jobs, and doubles up to a limit.
const (
	firstPoll   = 20 * time.Millisecond
	slowestPoll = 500 * time.Millisecond
)

// followOptions are the flags of a command that starts a job and waits for it.
type followOptions struct {
	format   outputFormat
	noWait   bool
	retryFor time.Duration
}

func (o *followOptions) addFlags(cmd *cobra.Command) {
	o.format.addFlag(cmd)
	cmd.Flags().BoolVar(&o.noWait, "no-wait", false, "return as soon as the job has started")
	durationVar(cmd.Flags(), &o.retryFor, "retry-for", time.Minute, "how long to keep following the job while no server answers")
}

// jobCall starts a job or, with poll, asks for its progress.
type jobCall func(ctx context.Context, srv *admin, poll bool) (*adminpb.JobProgress, error)

// jobResultJSON is the part that the JSON of all such commands has in common.
type jobResultJSON struct {
	// State is "done", "running", "cancelled" or, for a dry run, "planned".
	State string `json:"state"`
	// JobID is empty if the work was complete at once.
	JobID string `json:"job_id"`
}

// follower follows one job through failovers of the sequencer and the loss of endpoints.
type follower struct {
	app  *app
	conn connection
	opt  followOptions
	// srv is nil between the failure of one server and the answer of the next.
	srv    *admin
	result jobResultJSON
}

// withFollower connects, and runs a command that follows a job.
func (a *app) withFollower(ctx context.Context, conn *connection, opt followOptions, run func(context.Context, *follower) error) error {
	srv, err := conn.open(ctx)
	if err == nil {
		f := &follower{app: a, conn: *conn, opt: opt, srv: srv}
		f.conn.environ = nil // already applied
		defer f.disconnect()
		err = run(ctx, f)
	}
	var exit *exitError
	if err != nil && ctx.Err() != nil && !(errors.As(err, &exit) && exit.code == exitInterrupted) {
		return failf(exitInterrupted, "interrupted before a job was requested")
	}
	return err
}

// disconnect drops the current server and makes its endpoint the last choice: a server that is
// cut off from its cluster still accepts connections.
func (f *follower) disconnect() {
	if f.srv == nil {
		return
	}
	closeQuietly(f.srv.conn)
	next := slices.Index(f.conn.endpoints, f.srv.endpoint) + 1
	f.conn.endpoints, f.srv = slices.Concat(f.conn.endpoints[next:], f.conn.endpoints[:next]), nil
}

// try makes one call. retry says whether the same call may succeed later or elsewhere.
func (f *follower) try(ctx context.Context, send func(context.Context, *admin) error) (retry bool, err error) {
	if f.srv == nil {
		if f.srv, err = f.conn.open(ctx); err != nil {
			var exit *exitError
			return errors.As(err, &exit) && exit.code == exitNoAnswer, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, f.srv.timeout)
	defer cancel()
	err = send(ctx, f.srv)
	switch status.Code(err) {
	case codes.Unavailable, codes.DeadlineExceeded, codes.ResourceExhausted, codes.Unauthenticated:
		retry = true // a new connection also logs in again
	default:
		retry = errors.Is(rpctypes.Error(err), rpctypes.ErrAuthOldRevision)
	}
	err = f.srv.explain(err)
	if retry {
		f.disconnect()
	}
	return retry, err
}

// ask makes a call that can be repeated, once on each endpoint at most.
func (f *follower) ask(ctx context.Context, send func(context.Context, *admin) error) (retry bool, err error) {
	for range f.conn.endpoints {
		reached := false
		retry, err = f.try(ctx, func(ctx context.Context, srv *admin) error {
			reached = true
			return send(ctx, srv)
		})
		if !retry || !reached { // open has tried every endpoint
			break
		}
	}
	return retry, err
}

// nodes resolves names or IDs of nodes.
func (f *follower) nodes(ctx context.Context, texts ...string) ([]uint64, error) {
	var list *adminpb.ListNodesResponse
	if _, err := f.ask(ctx, func(ctx context.Context, srv *admin) (err error) {
		list, err = srv.ListNodes(ctx, &adminpb.ListNodesRequest{})
		return err
	}); err != nil {
		return nil, err
	}
	ids := make([]uint64, len(texts))
	for i, text := range texts {
		var err error
		if ids[i], err = nodeOf(text, list.GetNodes()); err != nil {
			return nil, err
		}
	}
	return ids, nil
}

// run starts a job and waits for its end. It then prints output, which must point to f.result,
// or the sentence done.
func (f *follower) run(ctx context.Context, job jobCall, output any, done string) error {
	err := f.wait(ctx, job)
	var printErr error
	switch {
	case f.result.State == "":
	case f.opt.format == outputJSON:
		printErr = writeJSON(f.app.stdout, output)
	case f.result.State == "done":
		_, printErr = fmt.Fprintln(f.app.stdout, done)
	case err == nil:
		_, printErr = fmt.Fprintf(f.app.stdout, "Started job %s. Follow it with \"hawser job list\".\n", printable(f.result.JobID))
	}
	return errors.Join(err, printErr)
}

func (f *follower) wait(ctx context.Context, job jobCall) error {
	var progress *adminpb.JobProgress
	send := func(ctx context.Context, srv *admin) (err error) {
		progress, err = job(ctx, srv, f.result.State != "")
		return err
	}
	const mayRun = `the job may have started; check with "hawser job list"`
	retry, err := f.ask(ctx, send)
	switch {
	case err != nil && ctx.Err() != nil:
		return failf(exitInterrupted, "interrupted; %s", mayRun)
	case retry:
		return fmt.Errorf("%w; %s", err, mayRun)
	case err != nil:
		return err
	}
	meter := newJobMeter(f.app.stderr)
	defer meter.erase()
	answered := time.Now()
	for pause := firstPoll; ; pause = doubling.Next(pause, firstPoll, slowestPoll) {
		switch {
		case err == nil && progress.State == adminpb.JobProgress_STATE_DONE:
			f.result.State = "done"
			if progress.Message != "" {
				meter.notify("Note: " + printable(progress.Message) + ".")
			}
			return nil
		case err == nil && progress.State == adminpb.JobProgress_STATE_CANCELLED:
			f.result.State = "cancelled"
			return failf(exitCancelled, "%s; what it had completed stays", printable(cmp.Or(progress.Message, "the job was cancelled")))
		case err == nil:
			f.result, answered = jobResultJSON{State: "running", JobID: progress.Job.GetId()}, time.Now()
			if f.opt.noWait {
				return nil
			}
			meter.update(answered, progress.Job)
		case ctx.Err() != nil:
		case !retry:
			return err
		case time.Since(answered) > f.opt.retryFor:
			return fmt.Errorf("%w; job %s continues when the cluster has a quorum; repeat the command to follow it", err, printable(f.result.JobID))
		default:
			meter.waiting()
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return failf(exitInterrupted, "interrupted; job %[1]s keeps running: repeat the command to follow it, or run \"hawser job cancel %[1]s\"",
				printable(f.result.JobID))
		}
		retry, err = f.try(ctx, send)
	}
}
