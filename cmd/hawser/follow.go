package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// Exit codes of the commands that follow a job.
const (
	exitCancelled   = 10  // someone cancelled the job
	exitInterrupted = 130 // Ctrl-C; the job continues
)

// job is what the commands share that start a job and follow it, through failovers of the sequencer and the loss of endpoints.
type job struct {
	env
	noWait   bool
	retryFor time.Duration
	// state is empty until a server has answered, and then "done", "running", "cancelled" or, for a dry run, "planned".
	state string
	// id is empty if the work was complete at once.
	id string
}

func (j *job) addFlags(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().BoolVar(&j.noWait, "no-wait", false, "return as soon as the job has started")
	durationVar(cmd.Flags(), &j.retryFor, "retry-for", time.Minute, "how long to keep following the job while no server answers")
	return cmd
}

// jobCall starts a job or, with poll, asks for its progress.
type jobCall func(ctx context.Context, srv *admin, poll bool) (*adminpb.JobProgress, error)

// printJSON prints what the JSON of all such commands has in common, and the details of one.
func (j *job) printJSON(details object) {
	j.out.json(append(object{{"state", j.state}, {"job_id", j.id}}, details...))
}

// startingJob runs a command that explains an interruption itself from the request for its job on, and explains an earlier one.
func startingJob(run func(ctx context.Context, args []string) error) runFunc {
	return func(cmd *cobra.Command, args []string) error {
		err := run(cmd.Context(), args)
		if err != nil && cmd.Context().Err() != nil && !exitCodeIs(err, exitInterrupted) {
			return failf(exitInterrupted, "interrupted before a job was requested")
		}
		return err
	}
}

// nodes resolves names or IDs of nodes.
func (e env) nodes(ctx context.Context, texts ...string) ([]uint64, error) {
	list, err := lookUp(ctx, e.conn, (*admin).ListNodes, &adminpb.ListNodesRequest{})
	ids := make([]uint64, len(texts))
	for i := 0; i < len(texts) && err == nil; i++ {
		ids[i], err = nodeOf(texts[i], list.Nodes)
	}
	return ids, err
}

// follow starts a job and waits for its end. It then prints its JSON with some details, or the sentence done.
func (j *job) follow(ctx context.Context, request jobCall, details object, done string) error {
	err := j.wait(ctx, request)
	if j.state != "" {
		j.printJSON(details)
	}
	if j.state == "done" {
		j.out.line("%s", done)
	} else if err == nil {
		j.out.line(`Started job %s. Follow it with "hawser job list".`, printable(j.id))
	}
	return err
}

// wait starts a job and, without --no-wait, polls it until it ends. It keeps j.state current.
func (j *job) wait(ctx context.Context, request jobCall) error {
	meter := newJobMeter(j.stderr)
	defer meter.erase()
	var message string
	send := func(ctx context.Context, srv *admin) error {
		progress, err := request(ctx, srv, j.state != "")
		switch message = progress.GetMessage(); {
		case err != nil:
		case progress.State == adminpb.JobProgress_STATE_DONE:
			j.state = "done"
		case progress.State == adminpb.JobProgress_STATE_CANCELLED:
			j.state = "cancelled"
		default:
			if j.state, j.id = "running", progress.Job.GetId(); !j.noWait {
				meter.update(time.Now(), progress.Job)
			}
		}
		return err
	}
	if err := j.conn.change(ctx, send, `the job may have started; check with "hawser job list"`); err != nil {
		return err
	}
	unanswered, err := j.conn.poll(ctx, j.retryFor, meter, send, func() bool { return j.noWait || j.state != "running" })
	switch id := printable(j.id); {
	case errors.Is(err, context.Canceled):
		return failf(exitInterrupted, "interrupted; job %[1]s keeps running: repeat the command to follow it, or run \"hawser job cancel %[1]s\"", id)
	case unanswered:
		return fmt.Errorf("%w; job %s continues when the cluster has a quorum; repeat the command to follow it", err, id)
	case j.state == "cancelled":
		return failf(exitCancelled, "%s; what it had completed stays", printable(cmp.Or(message, "the job was cancelled")))
	case j.state == "done" && message != "":
		meter.notify("Note: " + printable(message) + ".")
	}
	return err
}
