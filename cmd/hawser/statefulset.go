package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

const (
	rootPasswordVariable    = "HAWSER_ROOT_PASSWORD"
	currentReplicasVariable = "HAWSER_CURRENT_REPLICAS"
	// defaultReplicasVariable is no flag, so that a chart can set it for an image that predates it.
	defaultReplicasVariable = "HAWSER_CURRENT_REPLICAS_DEFAULT"

	// maxHookDialTimeout allows for several DNS lookups, each past a silent nameserver.
	maxHookDialTimeout = 40 * time.Second
)

func statefulSetCommand(a *app) *cobra.Command {
	cmd := group("statefulset", "Match the cluster to a Kubernetes StatefulSet; the Helm chart's hooks",
		`The commands act on the members whose peer URLs have the host NAME-ORDINAL.DOMAIN, and never call
Kubernetes. They retry until --timeout, and are safe to interrupt and repeat.`)
	h := &hook{env: a.newEnv(cmd)}
	prepare := &cobra.Command{
		Use:   "prepare [SETTING=VALUE...]",
		Short: "Drain and remove the members whose pods are about to go",
		Long: `Run it before the StatefulSet changes. The settings and labels are only validated.

If ` + currentReplicasVariable + ` is no more than --replicas, a cluster that does not answer is no error:
the change may be its repair. ` + defaultReplicasVariable + ` stands in if that variable is not set;
make it 0 if the command also runs before the first installation.`,
		RunE: h.command(h.prepare),
	}
	prepare.Flags().BoolVar(&h.checkHealth, "check-health", true, "wait while a member is down, if a removal or a rolling update would make that worse")
	reconcile := &cobra.Command{
		Use:   "reconcile [SETTING=VALUE...]",
		Short: "Apply settings, and wait until every pod is a voting member",
		Long:  `Run it after the StatefulSet has changed. It also removes members without a pod, and undrains the others.`,
		RunE:  h.command(h.reconcile),
	}
	reconcile.Flags().BoolVar(&h.enableAuth, "enable-auth", false, "give root the password in "+rootPasswordVariable+", and enable authentication")
	for _, sub := range []*cobra.Command{prepare, reconcile} {
		f := sub.Flags()
		f.StringVar(&h.set.name, "name", "", "name of the StatefulSet; required")
		f.StringVar(&h.set.domain, "domain", "", "DNS name of its headless Service, as in the peer URLs; required")
		f.IntVar(&h.set.replicas, "replicas", 0, "its new number of pods; required")
		f.StringArrayVar(&h.labelFlags, "label", nil, "ORDINAL:KEY=VALUE, a label of one pod's member; may be repeated")
		durationVar(f, &h.timeout, "timeout", 5*time.Minute, "how long to keep trying")
		cmd.AddCommand(sub)
	}
	return cmd
}

// hook is one run of a statefulset command.
type hook struct {
	env
	set                     statefulSet
	timeout                 time.Duration
	checkHealth, enableAuth bool
	// settings is nil if none is given.
	settings *adminpb.ClusterSettings
	// labels are those of labelFlags, by the pod's ordinal.
	labelFlags []string
	labels     map[int][]string

	// said is the last line of progress.
	said string
	// first is what reconcile found when it first read the members, or nil.
	first *podMembers
}

// pending is what a hook waits for in a cluster that answers.
type pending string

func (p pending) Error() string { return string(p) }

func (h *hook) command(run func(context.Context) error) runFunc {
	return func(cmd *cobra.Command, args []string) (err error) {
		if h.set.name == "" || h.set.domain == "" || h.set.replicas < 1 || h.timeout <= 0 {
			return failf(exitUsage, "--name and --domain are required, and --replicas and --timeout must be above zero")
		}
		if len(args) > 0 {
			if h.settings, err = parseSettings(args); err != nil {
				return err
			}
		}
		if h.labels, err = labelsByOrdinal(h.labelFlags); err != nil {
			return err
		}
		if err := h.conn.readEnvironment(); err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), h.timeout)
		defer cancel()
		return run(ctx)
	}
}

func (h *hook) prepare(ctx context.Context) error {
	shrinking := true
	for _, variable := range []string{defaultReplicasVariable, currentReplicasVariable} {
		if text := lookupEnv(h.environ, variable); text != "" {
			current, err := strconv.Atoi(text)
			if err != nil {
				return failf(exitUsage, "%s=%q is not a number", variable, text)
			}
			shrinking = current > h.set.replicas
		}
	}
	step := func(ctx context.Context) error {
		pods, err := h.set.read(ctx, h.env)
		if err != nil {
			return err
		}
		// After a failed upgrade or a manual scaling, there can be more members than the variable says.
		shrinking = shrinking || len(pods.surplus) > 0
		if h.checkHealth {
			err = pods.checkRemoval()
		}
		if err == nil {
			err = h.removeNext(ctx, pods)
		}
		if err == nil && h.checkHealth {
			err = pods.checkRollingUpdate()
		}
		return err
	}
	const maxFailures = 3
	failures := 0
	err := h.repeat(ctx, step, func(err error) bool {
		if failures++; shrinking || errors.As(err, new(pending)) || ctx.Err() != nil {
			failures = 0
		}
		return failures == maxFailures
	})
	if failures == maxFailures {
		h.say("cannot check the cluster's health; continuing")
		return nil
	}
	return err
}

func (h *hook) reconcile(ctx context.Context) error {
	var steps []func(context.Context) error
	if h.enableAuth {
		password := lookupEnv(h.environ, rootPasswordVariable)
		if password == "" {
			return failf(exitUsage, "--enable-auth needs a password in %s", rootPasswordVariable)
		}
		steps = append(steps, func(ctx context.Context) error { return ensureRoot(ctx, h.conn.srv, password) })
	}
	if h.settings != nil {
		steps = append(steps, func(ctx context.Context) error {
			_, err := ask(ctx, h.env, (*admin).SetSettings, &adminpb.SetSettingsRequest{Settings: h.settings})
			switch {
			case err != nil && strings.Contains(err.Error(), "--backup-allowed-urls"):
				// The rolling update brings the new flag.
			case risk.Needs(err, risk.AllowSingleCopy):
				return rejectedError{failf(exitPrecondition, "%v; run \"hawser cluster set replicas=1\" yourself first", risk.Refused(err)[0].Message)}
			case exitCodeIs(err, exitUsage):
				return rejectedError{err}
			}
			return err
		})
	}
	steps = append(steps, h.settleMembers)
	if len(h.labels) > 0 {
		steps = append(steps, h.labelMembers)
	}
	for _, step := range steps {
		if err := h.repeat(ctx, step, isRejected); err != nil {
			return err
		}
	}
	h.out.line("Every pod is a voting member and has caught up.")
	return nil
}

// rejectedError is a failure that repeating cannot cure.
type rejectedError struct{ error }

func (e rejectedError) Unwrap() error { return e.error }

func isRejected(err error) bool { return errors.As(err, new(rejectedError)) }

// repeat runs a step until it succeeds, or isFinal accepts its error.
func (h *hook) repeat(ctx context.Context, step func(context.Context) error, isFinal func(error) bool) error {
	for {
		if err := h.try(ctx, step); err == nil || isFinal(err) {
			return err
		}
		if !background.Sleep(ctx, slowestPoll) {
			break
		}
	}
	state := cmp.Or(h.said, "no server answered")
	if errors.Is(ctx.Err(), context.Canceled) {
		return failf(exitInterrupted, "interrupted: %s", state)
	}
	return failf(exitPrecondition, "not finished after %v: %s", h.timeout, state)
}

// try runs a step once. After a failure the next try has a new connection, because the server may be
// a learner, or a member that was just removed.
func (h *hook) try(ctx context.Context, step func(context.Context) error) (err error) {
	began := time.Now()
	if _, err = h.connect(ctx); err == nil {
		err = step(ctx)
	} else if time.Since(began) >= h.conn.dialTimeout && 2*h.conn.dialTimeout <= maxHookDialTimeout {
		h.conn.dialTimeout *= 2 // A timeout may come from slow DNS, which the same timeout would never get past.
	}
	if err != nil && ctx.Err() == nil && !isRejected(err) {
		h.say(err.Error())
	}
	if err != nil && !errors.As(err, new(pending)) {
		h.conn.leave()
	}
	return err
}

func (h *hook) say(line string) {
	if line != h.said {
		h.said = line
		fmt.Fprintln(h.stderr, config.PlainText(line))
	}
}
