package main

import "strings"

// sampleWorlds names the mutants of the release check: the required ones, and for each rule one that is
// caught soon. Those that few worlds reach have the explorer's flags that select such worlds.
var sampleWorlds = map[string]string{
	"decision-before-commit":         "",
	"unconfirmed-query":              "",
	"grant-above-committed-bound":    "",
	"lost-grant-stays-open":          "",
	"evaluation-ignores-queue":       "",
	"query-ignores-epoch":            "",
	"frontier-takes-newest-cut":      "-with proxies,stragglers",
	"write-passes-read-latch":        "",
	"grant-before-lease-pair":        "-with leases",
	"grant-ignores-auth-revision":    "-with auth",
	"grant-before-activation":        "",
	"merge-without-freeze":           "-with merges",
	"outsider-never-heard":           "-only -with many-nodes,moves,crashes",
	"no-fence":                       "-with deposals,no-spares",
	"failover-raises-followed-bound": "-with following,deposals",
	"load-trusts-restored-source":    "-with following",
	"lease-block-is-open":            "-with tenants",
	"recovery-trusts-new-users":      "-with recoveries,partitions",
	"stuck-owner-holds-again":        "",
	"import-renumbers-keys":          "-with tenant-moves",
	"import-beside-move":             "-with live-move",
	"fence-without-consent":          "-with tenant-moves",
	"recovery-trusts-survivor":       "-only -with range-recovery,splits",
	"fence-never-lifts":              "",
	"absent-follower-is-near":        "-with outage,no-spares",
	"old-snapshot-keeps-span":        "-with outage,short-logs,splits",
	"lost-range-holds-latches":       "-only -with lost-ranges",
	"fence-not-named":                "-with no-spares",
	"one-rival-ends-a-member":        "-with wiped-founders",
	"run-counts-outside-itself":      "-only -with thresholds,fills,splits",
}

// sample returns the mutants of the release check.
func sample() (sampled []mutant) {
	for _, m := range allMutants() {
		flags, ok := sampleWorlds[m.name]
		if !ok {
			continue
		}
		m.worlds = strings.Fields(flags)
		sampled = append(sampled, m)
	}
	return sampled
}
