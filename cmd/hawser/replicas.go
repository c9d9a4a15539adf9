package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/expbackoff"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// replicationPatience is how long `cluster set replicas` waits for the next range to get its replicas.
const replicationPatience = 10 * time.Minute

// statusPatience is how long it retries a failing call for the status.
const statusPatience = time.Minute

// replicationObstacles are the kinds of problem, besides the critical ones, that can keep a range from its target.
var replicationObstacles = []string{"too-few-voters", "node-down", "node-not-started", "node-unfit", "disk-low", "disk-full", "snapshot-too-large", "job-blocked", "rule-broken", "planner-off"}

// replicationObstacle returns why waiting for replicas may be in vain, or "". The state of a drained node is no reason.
func replicationObstacle(st *adminpb.ClusterStatusResponse) string {
	drained := map[uint64]bool{}
	for _, n := range st.Nodes {
		if n.GetDraining() && n.Replicas == 0 {
			drained[n.NodeId] = true
		}
	}
	if int(st.Settings.GetReplicas()) > len(st.Nodes)-len(drained) {
		return "there are fewer members than replicas"
	}
	for _, p := range st.Problems {
		if p.Critical || slices.Contains(replicationObstacles, p.Kind) && !drained[p.NodeId] {
			return "the status shows " + p.Kind
		}
	}
	return ""
}

// awaitReplicas waits until every range has as many working voters as the settings ask for, or until
// there is an obstacle.
func awaitReplicas(ctx context.Context, progress io.Writer, status func() (*adminpb.ClusterStatusResponse, error)) (obstacle string, err error) {
	meter := newJobMeter(progress)
	meter.printed = time.Now() // A short wait prints no line.
	defer meter.erase()
	var left uint64
	changed := time.Now()
	answered := changed
	for pause := firstPoll; ; pause = expbackoff.NextPause(pause, firstPoll, meterLineEvery) {
		st, err := status()
		switch {
		case err != nil:
			if time.Since(answered) > statusPatience {
				return "", err
			}
		case st.Quorum && st.UnderReplicatedRanges+st.UnavailableRanges == 0:
			return "", nil
		default:
			if obstacle := replicationObstacle(st); obstacle != "" {
				return obstacle, nil
			}
			answered = time.Now()
			if st.UnderReplicatedRanges != left {
				left = st.UnderReplicatedRanges
				changed = answered
			}
			if time.Since(changed) > replicationPatience {
				return "", failf(exitFailed, "none has finished for %v", replicationPatience)
			}
			meter.update(answered, &adminpb.PlannerJob{Id: "replicate", RemainingRanges: left})
		}
		if !background.Sleep(ctx, pause) {
			return "", ctx.Err()
		}
	}
}

// finishReplicas follows a change of the setting. A known obstacle gives only a warning, because the setting is
// stored, and may be meant for the time after it. A stall without one, or a lost server, is a failure.
func (e env) finishReplicas(ctx context.Context) error {
	const state = "the settings have changed, but some ranges may still lack replicas"
	obstacle, err := awaitReplicas(ctx, e.stderr, func() (*adminpb.ClusterStatusResponse, error) {
		return ask(ctx, e, (*admin).ClusterStatus, &adminpb.ClusterStatusRequest{})
	})
	if obstacle != "" {
		warn(e.stderr, fmt.Sprintf("%s: %s. Check \"hawser cluster status\" before you stop a node.", state, obstacle))
	}
	if err != nil && ctx.Err() != nil {
		return failf(exitInterrupted, "interrupted; %s", state)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", state, err)
	}
	return nil
}
