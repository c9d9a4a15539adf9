package main

// sampleFeatures names the mutants of the release check: the required ones, and for each rule one that is
// caught soon. Those that few worlds reach have the features that their worlds must have.
var sampleFeatures = map[string]string{
	"decision-before-commit":         "",
	"unconfirmed-query":              "",
	"grant-above-committed-bound":    "",
	"lost-grant-stays-open":          "",
	"evaluation-ignores-queue":       "",
	"query-ignores-epoch":            "",
	"frontier-takes-newest-cut":      "",
	"write-passes-read-latch":        "",
	"grant-before-lease-pair":        "leases",
	"grant-ignores-auth-revision":    "auth",
	"grant-before-activation":        "",
	"merge-without-freeze":           "merges",
	"outsider-never-heard":           "many-nodes",
	"no-fence":                       "deposals",
	"failover-raises-followed-bound": "following,deposals",
	"lease-block-is-open":            "tenants",
	"recovery-trusts-new-users":      "recoveries,auth",
	"stuck-owner-holds-again":        "",
	"import-renumbers-keys":          "tenant-moves",
	"import-beside-move":             "live-move",
	"fence-without-consent":          "tenant-moves",
	"fence-never-lifts":              "outage",
	"absent-follower-is-near":        "outage",
	"old-snapshot-keeps-span":        "outage,short-logs,splits",
	"lost-range-holds-latches":       "lost-ranges",
	"fence-not-named":                "lost-ranges",
	"one-rival-ends-a-member":        "wiped-founders",
	"run-counts-outside-itself":      "thresholds,fills",
}

// sample returns the mutants of the release check.
func sample() (sampled []mutant) {
	for _, m := range allMutants() {
		features, ok := sampleFeatures[m.name]
		if !ok {
			continue
		}
		if features != "" {
			m.worlds = []string{"-with", features}
		}
		sampled = append(sampled, m)
	}
	return sampled
}
