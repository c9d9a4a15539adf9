package simulation

import (
	"fmt"
	"slices"
)

// Feature is a part of the workload, a setting or a kind of fault that a world has or lacks.
type Feature string

// The features. DESIGN.md describes each.
const (
	singleNode     Feature = "single-node"
	joins          Feature = "joins"
	twins          Feature = "twins"
	followSource   Feature = "following"
	lateFounder    Feature = "late-founder"
	divergence     Feature = "divergence"
	autoSplits     Feature = "auto-splits"
	hotRange       Feature = "hot-range"
	moves          Feature = "moves"
	memberChanges  Feature = "member-changes"
	recoveries     Feature = "recoveries"
	backupSchedule Feature = "backups"
	oldVersion     Feature = "old-version"
	upgrade        Feature = "upgrade"
	spareNodes     Feature = "spare-nodes"
	noSpares       Feature = "no-spares"
	fiveVoters     Feature = "five-voters"
	manyNodes      Feature = "many-nodes"
	nineNodes      Feature = "nine-nodes"
	thirtyNodes    Feature = "thirty-nodes"
	drills         Feature = "drills"
	proxies        Feature = "proxies"
	splits         Feature = "splits"
	merges         Feature = "merges"
	leaseUse       Feature = "leases"
	authUse        Feature = "auth"
	sharedStreams  Feature = "shared-stream"
	prefixQuotas   Feature = "prefix-quota"
	tenantUse      Feature = "tenants"
	tenantMoves    Feature = "tenant-moves"
	liveMove       Feature = "live-move"
	tenantSource   Feature = "tenant-source"
	transfers      Feature = "transfers"
	balancer       Feature = "balancer"
	rests          Feature = "rests"
	shortLogs      Feature = "short-logs"
	lsmCompactions Feature = "lsm-compactions"
	largeValues    Feature = "large-values"
	ballast        Feature = "ballast"
	crowd          Feature = "crowd"
	lowMemory      Feature = "low-memory"
	writePressure  Feature = "write-pressure"
	idleNodes      Feature = "idle-nodes"
	slowPlanning   Feature = "slow-planning"
	slowSnapshots  Feature = "slow-snapshots"
	lastingOutage  Feature = "outage"
	longOutage     Feature = "long-outage"
	lostRanges     Feature = "lost-ranges"
	halfWorking    Feature = "half-working"
	zoneLoss       Feature = "zone-loss"
	wipedFounders  Feature = "wiped-founders"
	lowThresholds  Feature = "thresholds"
	fills          Feature = "fills"
	scrubs         Feature = "scrubs"
	derivedDamage  Feature = "derived-damage"
	wrongClocks    Feature = "wrong-clocks"

	crashes       Feature = "crashes"
	blackouts     Feature = "blackouts"
	plannedStops  Feature = "planned-stops"
	absences      Feature = "absences"
	pauses        Feature = "pauses"
	fullDisks     Feature = "full-disks"
	slowDisks     Feature = "slow-disks"
	readErrors    Feature = "read-errors"
	wipes         Feature = "wipes"
	lossyNetwork  Feature = "lossy-network"
	partitions    Feature = "partitions"
	brokenStreams Feature = "broken-streams"
	silentStreams Feature = "silent-streams"
	deposals      Feature = "deposals"
	lateCommits   Feature = "late-commits"
	stragglers    Feature = "stragglers"
)

// featureRule says how often a feature is drawn, and what it goes with.
type featureRule struct {
	feature Feature
	percent int
	// needs are added with the feature. It is left out of a world that has one of excludes.
	needs, excludes []Feature
	// favouredBy are features whose draw makes this one favourFactor times as likely: rules exist for the pair.
	favouredBy []Feature
	// local features need no second node.
	local, fault bool
}

const favourFactor = 3

// largeClusters are the features that bring members outside the meta group.
var largeClusters = []Feature{manyNodes, nineNodes, thirtyNodes, zoneLoss}

// featureRules are in the order of precedence. DESIGN.md gives the reason for each exclusion.
var featureRules = []featureRule{
	{feature: singleNode, percent: 6, local: true},
	{feature: drills, percent: 35, fault: true, needs: []Feature{manyNodes, splits, lowThresholds}, excludes: []Feature{
		followSource, tenantMoves, divergence, derivedDamage, readErrors, wipes, memberChanges,
		lastingOutage, halfWorking, zoneLoss, wipedFounders, thirtyNodes, autoSplits, backupSchedule, recoveries, ballast, crowd, fills, scrubs, writePressure,
	}},
	{feature: noSpares, percent: 30, excludes: []Feature{spareNodes}},
	{feature: joins, percent: 6},
	{feature: twins, percent: 5, needs: []Feature{joins}},
	{feature: followSource, percent: 10, needs: []Feature{leaseUse}, excludes: []Feature{joins, ballast, recoveries, divergence}},
	{feature: tenantSource, percent: 2, needs: []Feature{followSource}, excludes: []Feature{authUse, oldVersion}},
	{feature: lateFounder, percent: 3, needs: []Feature{lastingOutage}, excludes: []Feature{
		joins, followSource, moves, memberChanges, recoveries, oldVersion, spareNodes, longOutage,
	}},
	{feature: divergence, percent: 5, needs: []Feature{moves}, excludes: []Feature{recoveries, backupSchedule, memberChanges, autoSplits}},
	{feature: hotRange, percent: 2, needs: []Feature{autoSplits}, excludes: []Feature{
		followSource, splits, balancer, rests, prefixQuotas, authUse, lowMemory, writePressure, memberChanges, recoveries, oldVersion,
	}},
	{feature: lostRanges, percent: 25, needs: []Feature{lastingOutage, spareNodes, splits}, excludes: []Feature{joins, followSource, lateFounder, wipes}},
	{feature: autoSplits, percent: 12, needs: []Feature{moves}, excludes: []Feature{ballast}},
	{feature: moves, percent: 27, favouredBy: largeClusters, needs: []Feature{spareNodes}, excludes: []Feature{joins}},
	{feature: memberChanges, percent: 20, excludes: []Feature{joins}},
	{feature: recoveries, percent: 13, favouredBy: largeClusters, needs: []Feature{authUse}, excludes: []Feature{joins}},
	{feature: longOutage, percent: 2, needs: []Feature{lastingOutage}, excludes: []Feature{backupSchedule, divergence}},
	{feature: backupSchedule, percent: 12},
	{feature: oldVersion, percent: 6, favouredBy: []Feature{manyNodes}, excludes: []Feature{joins}},
	{feature: upgrade, percent: 8, needs: []Feature{oldVersion}},
	{feature: spareNodes, percent: 35},
	{feature: manyNodes, percent: 16, needs: []Feature{spareNodes}, excludes: []Feature{joins, lostRanges}},
	{feature: nineNodes, percent: 5, needs: []Feature{manyNodes, moves, splits}, excludes: []Feature{longOutage}},
	{feature: thirtyNodes, percent: 1, needs: []Feature{manyNodes, moves, splits}, excludes: []Feature{longOutage, nineNodes, followSource}},
	{feature: zoneLoss, percent: 6, needs: []Feature{manyNodes}},
	{feature: halfWorking, percent: 12, needs: []Feature{spareNodes}, excludes: []Feature{joins}},
	{feature: wipedFounders, percent: 8, needs: []Feature{spareNodes}, excludes: []Feature{joins}},
	{feature: fiveVoters, percent: 35, needs: []Feature{lastingOutage}, excludes: []Feature{spareNodes, joins, lateFounder, memberChanges}},
	{feature: proxies, percent: 35},
	{feature: splits, percent: 90, local: true},
	{feature: merges, percent: 35, needs: []Feature{splits}},
	{feature: leaseUse, percent: 60, local: true},
	{feature: authUse, percent: 30, local: true},
	{feature: tenantUse, percent: 15, favouredBy: []Feature{manyNodes, nineNodes, zoneLoss, oldVersion, upgrade}, needs: []Feature{authUse}, excludes: []Feature{longOutage}, local: true},
	{feature: tenantMoves, percent: 5, needs: []Feature{tenantUse}, excludes: []Feature{oldVersion, lateFounder, wipes, thirtyNodes}},
	{feature: liveMove, percent: 8, needs: []Feature{tenantMoves}},
	{feature: sharedStreams, percent: 40, local: true},
	{feature: prefixQuotas, percent: 20},
	{feature: transfers, percent: 70},
	{feature: balancer, percent: 50},
	{feature: rests, percent: 50},
	{feature: shortLogs, percent: 65},
	{feature: lsmCompactions, percent: 30, local: true},
	{feature: largeValues, percent: 20, local: true},
	{feature: ballast, percent: 12, local: true},
	{feature: crowd, percent: 15, local: true},
	{feature: lowMemory, percent: 20, local: true},
	{feature: writePressure, percent: 8, local: true},
	{feature: idleNodes, percent: 12, local: true},
	{feature: slowPlanning, percent: 10},
	{feature: slowSnapshots, percent: 50},
	{feature: lastingOutage, percent: 40},
	{feature: lowThresholds, percent: 80, local: true},
	{feature: fills, percent: 70, excludes: []Feature{followSource, autoSplits}, local: true},
	{feature: scrubs, percent: 40, excludes: []Feature{longOutage}, local: true},
	{feature: derivedDamage, percent: 25, needs: []Feature{scrubs}, local: true, excludes: []Feature{
		followSource, lateFounder, divergence, recoveries, backupSchedule, readErrors, wipes,
	}},
	{feature: wrongClocks, percent: 40, excludes: []Feature{derivedDamage}, local: true},

	{feature: crashes, percent: 70, fault: true, local: true},
	{feature: blackouts, percent: 40, fault: true},
	{feature: plannedStops, percent: 40, fault: true},
	{feature: absences, percent: 35, fault: true},
	{feature: pauses, percent: 50, fault: true},
	{feature: fullDisks, percent: 30, fault: true},
	{feature: slowDisks, percent: 50, fault: true},
	{feature: readErrors, percent: 20, fault: true, excludes: []Feature{divergence}},
	{feature: wipes, percent: 20, fault: true, excludes: []Feature{
		joins, followSource, lateFounder, moves, memberChanges, recoveries, backupSchedule, upgrade, longOutage, halfWorking, zoneLoss, wipedFounders,
	}},
	{feature: lossyNetwork, percent: 60, fault: true},
	{feature: partitions, percent: 60, fault: true},
	{feature: brokenStreams, percent: 50, fault: true},
	{feature: silentStreams, percent: 40, fault: true},
	{feature: deposals, percent: 50, fault: true},
	{feature: lateCommits, percent: 40, fault: true},
	{feature: stragglers, percent: 32, favouredBy: largeClusters, fault: true},
}

// Features lists all features.
func Features() (all []Feature) {
	for _, r := range featureRules {
		all = append(all, r.feature)
	}
	return all
}

// ruleOf returns the zero rule for an unknown feature.
func ruleOf(f Feature) featureRule {
	if i := slices.IndexFunc(featureRules, func(r featureRule) bool { return r.feature == f }); i >= 0 {
		return featureRules[i]
	}
	return featureRule{}
}

func (r featureRule) rejects(other Feature) bool {
	return slices.Contains(r.excludes, other) || r.feature == singleNode && !ruleOf(other).local
}

// addFeature returns a set with a feature and all that it needs.
func addFeature(set []Feature, f Feature, without []Feature) ([]Feature, error) {
	rule := ruleOf(f)
	switch {
	case rule.feature == "":
		return nil, fmt.Errorf("unknown feature %q", f)
	case slices.Contains(set, f):
		return set, nil
	case slices.Contains(without, f):
		return nil, fmt.Errorf("%s is both needed and left out", f)
	}
	for _, other := range set {
		if rule.rejects(other) || ruleOf(other).rejects(f) {
			return nil, fmt.Errorf("%s does not go with %s", f, other)
		}
	}
	set = append(slices.Clip(set), f)
	for _, needed := range rule.needs {
		var err error
		if set, err = addFeature(set, needed, without); err != nil {
			return nil, err
		}
	}
	return set, nil
}
