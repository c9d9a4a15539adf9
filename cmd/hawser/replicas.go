package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/doubling"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// replicationPatience is how long `cluster set replicas` waits for the next range to get its replicas.
const replicationPatience = 10 * time.Minute

// replicationObstacles are the kinds of problem, besides the critical ones, that can keep a range from its target.
var replicationObstacles = []string{"node-down", "node-not-started", "node-unfit", "disk-low", "disk-full", "job-blocked"}

// awaitReplicas returns nil once every range has as many working voters as the settings ask for, and
// otherwise why it has stopped waiting.
func (a *app) awaitReplicas(ctx context.Context, srv *admin) error {
	meter := newJobMeter(a.stderr)
	meter.printed = time.Now() // A short wait prints no line.
	defer meter.erase()
	var left uint64
	var changed time.Time
	for pause := firstPoll; ; pause = doubling.Next(pause, firstPoll, meterLineEvery) {
		st, err := call(ctx, srv, srv.ClusterStatus, &adminpb.ClusterStatusRequest{})
		if err != nil {
			return err
		}
		if st.Quorum && st.UnderReplicatedRanges+st.UnavailableRanges == 0 {
			return nil
		}
		for _, p := range st.Problems {
			if p.Critical || slices.Contains(replicationObstacles, p.Kind) {
				return fmt.Errorf("the status shows %s", p.Kind)
			}
		}
		if st.UnderReplicatedRanges != left || changed.IsZero() {
			left = st.UnderReplicatedRanges
			changed = time.Now()
		}
		if time.Since(changed) > replicationPatience {
			return fmt.Errorf("none has finished for %v", replicationPatience)
		}
		meter.update(time.Now(), &adminpb.PlannerJob{Id: "replicate", RemainingRanges: left})
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// finishReplicas follows a change of the setting. An outage gives only a warning, because the setting is
// stored, and may be meant for the time after it.
func (a *app) finishReplicas(ctx context.Context, srv *admin) error {
	const state = "the settings have changed, but some ranges may still lack replicas"
	interrupted := false
	err := a.untilSignal(ctx, func(ctx context.Context) error {
		err := a.awaitReplicas(ctx, srv)
		interrupted = err != nil && ctx.Err() != nil
		return err
	})
	if interrupted {
		return failf(exitInterrupted, "interrupted; %s", state)
	}
	if err != nil {
		warn(a.stderr, fmt.Sprintf("%s: %v. Check \"hawser cluster status\" before you stop a node.", state, err))
	}
	return nil
}
