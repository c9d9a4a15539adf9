package main

import (
	"slices"
	"strings"
)

// acceptedLeaks are the unreleased declarations that already exposed an internal type when the check began. The list
// only shrinks, and can go once the check compares with a release that has them.
var acceptedLeaks = []string{
	"(*follow.TenantNode).CheckRoom",
	"(*follow.TenantNode).Pacer",
	"(*proxy.Move).NewStream",
	"cmd/node.Core.Deposits",
	"follow.TenantNode.Sequencer",
	"placement/planner.Member.Peak",
	"placement/planner.Member.Saturated",
	"placement/planner.Usage.Peak",
	"placement/planner.Usage.Saturated",
	"proxy.KeyspaceConfig.Deposits",
	"proxy.Move.History",
	"proxy.Move.Lists",
	"proxy/router.Config.Deposit",
	"range/integrity.ScrubGovernor.Budget",
	"range/integrity.ScrubSchedule.Journal",
	"range/peernet.Config.Unlisted",
	"range/remote.Config.Deposits",
	"range/replica.LoggedCommand.Deposit",
	"range/stats.Config.Sampler",
	"range/stats.Monitor.Gauge",
}

func isAccepted(leak string) bool {
	name, _, _ := strings.Cut(leak, ":")
	return slices.Contains(acceptedLeaks, strings.Replace(name, "github.com/hawser-kv/hawser/", "", 1))
}
