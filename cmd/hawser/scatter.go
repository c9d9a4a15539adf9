package main

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/scatter"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// scatterWait is how long the server may take for the splits of a scatter.
const scatterWait = 2 * time.Minute

// rangeScatter is `range scatter`. The planner continues only while it is polled, so it has no job to list or cancel.
type rangeScatter struct {
	job
	prefix, pattern string
	ranges          uint32
	at              []string
}

func rangeScatterCommand(e env) *cobra.Command {
	c := &rangeScatter{job: job{env: e}}
	cmd := &cobra.Command{
		Use:   "scatter --prefix PREFIX",
		Short: "Split a prefix, and spread it evenly over the nodes",
		Long: `Splits at both ends of the prefix, cuts it into ranges of equal size, and waits until they are
spread over the nodes that its rule allows. By default these are the fewest ranges that give each
node an equal part. Before a load, say what the keys will be with --pattern, or give the boundaries.

The boundaries stay until "hawser range merge" removes them. Repeating the command adds none.`,
		Example: `  hawser range scatter --prefix /registry/events/
  hawser range scatter --prefix /sessions/ --pattern hex
  hawser range scatter --prefix /orders/ --pattern 1..5000000
  hawser range scatter --prefix /users/ --at /users/h --at /users/p`,
		Args: cobra.NoArgs,
		RunE: startingJob(c.run),
	}
	f := cmd.Flags()
	f.StringVar(&c.prefix, "prefix", "", `prefix of the keys; "" for all`)
	f.Uint32Var(&c.ranges, "ranges", 0, "number of ranges (default: the fewest that the nodes can share equally)")
	f.StringVar(&c.pattern, "pattern", "", "what will follow the prefix: "+scatter.PatternHelp)
	f.StringArrayVar(&c.at, "at", nil, "key at which to split; may be repeated")
	e.keyFormat.addFlag(cmd)
	cmd.MarkFlagsOneRequired("prefix")
	cmd.MarkFlagsMutuallyExclusive("at", "pattern")
	cmd.MarkFlagsMutuallyExclusive("at", "ranges")
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error {
		if err := cmd.ValidateFlagGroups(); err != nil {
			return failf(exitUsage, "%w", err)
		}
		if f.Changed("ranges") && (c.ranges == 0 || c.ranges > scatter.MaxParts) {
			return failf(exitUsage, "--ranges must be between 1 and %d", scatter.MaxParts)
		}
		return nil
	}
	durationVar(f, &c.retryFor, "retry-for", time.Minute, "how long to keep waiting while no server answers")
	return cmd
}

func (c *rangeScatter) run(ctx context.Context, _ []string) error {
	c.conn.serverWaits = scatterWait
	r, err := c.request(ctx)
	if err != nil {
		return err
	}
	err = c.wait(ctx, func(ctx context.Context, srv *admin, poll bool) (*adminpb.JobProgress, error) {
		if r.Poll = poll; poll { // A poll splits nothing, so a silent server is left as early as ever.
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, c.conn.commandTimeout)
			defer cancel()
		}
		progress, err := srv.ScatterRanges(ctx, r)
		if progress.GetJob() != nil {
			progress.Job.Id = "scatter"
		}
		return progress, err
	})
	if exitCodeIs(err, exitInterrupted) {
		return failf(exitInterrupted, "interrupted; the splits stay, and moves that have begun finish; repeat the command to complete it")
	} else if err != nil {
		return err
	}
	list, err := c.rangesOver(ctx, rangepb.PrefixSpan(r.Prefix))
	if err != nil {
		return err
	}
	c.out.json(fields(r, "prefix").with("ranges", each(list.Ranges, rangeInfoJSON)))
	c.printRangeTable(list)
	c.out.line("The prefix %s is spread as %s.", adminpb.KeyText(r.Prefix), risk.Amount(len(list.Ranges), "range"))
	return nil
}

// request turns a pattern into boundaries. The server divides existing data.
func (c *rangeScatter) request(ctx context.Context) (*adminpb.ScatterRangesRequest, error) {
	prefix, err := c.decodeKey(c.prefix)
	if err != nil {
		return nil, err
	}
	r := &adminpb.ScatterRangesRequest{Prefix: prefix, Ranges: c.ranges}
	for _, text := range c.at {
		key, err := c.decodeKey(text)
		if err != nil {
			return nil, err
		}
		r.Boundaries = append(r.Boundaries, key)
	}
	if c.pattern == "" {
		return r, nil
	}
	pattern, err := scatter.ParsePattern(c.pattern)
	if err != nil {
		return nil, failf(exitUsage, "--pattern: %w", err)
	}
	parts := int(c.ranges)
	if parts == 0 {
		list, err := lookUp(ctx, c.conn, (*admin).ListRules, &adminpb.ListRulesRequest{})
		if err != nil {
			return nil, err
		}
		if list.Stale {
			return nil, failf(exitNoAnswer, "the sequencer does not answer; nothing was changed")
		}
		parts = scatter.Parts(list.Rules, prefix)
	}
	r.Ranges, r.Boundaries = 0, scatter.ByPattern(prefix, pattern, parts)
	if len(r.Boundaries) == 0 {
		r.Ranges = 1
	}
	return r, nil
}
