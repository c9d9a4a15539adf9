package simulation

import (
	"fmt"
	"slices"
)

// Feature is a part of the workload, a setting or a kind of fault that a world has or lacks.
type Feature string

// The features, with a comment where the name does not say enough.
const (
	singleNode     Feature = "single-node"
	joins          Feature = "joins"
	twins          Feature = "twins"        // two processes of joins share an address
	followSource   Feature = "following"    // the cluster follows a source, and is promoted
	lateFounder    Feature = "late-founder" // one of three founders stays down and unregistered
	divergence     Feature = "divergence"   // one replica gets a wrong value
	autoSplits     Feature = "auto-splits"
	hotRange       Feature = "hot-range" // a range is split by load
	moves          Feature = "moves"
	zoneLabels     Feature = "zones"
	placementRules Feature = "rules"       // rules and labels change
	tightDisks     Feature = "tight-disks" // a member reports that it has no space
	memberChanges  Feature = "member-changes"
	recoveries     Feature = "recoveries"
	backupSchedule Feature = "backups"
	oldVersion     Feature = "old-version" // the cluster begins at version 7, perhaps with migrated directories, and is upgraded
	spareNodes     Feature = "spare-nodes" // three replicas on more than three nodes
	noSpares       Feature = "no-spares"   // every node has every range
	fiveVoters     Feature = "five-voters"
	manyNodes      Feature = "many-nodes" // some members are outside the meta group
	nineNodes      Feature = "nine-nodes"
	thirtyNodes    Feature = "thirty-nodes"
	scatter        Feature = "scatter"    // replicas first move to random nodes
	longRun        Feature = "long"       // more answers and keys, and faults at a fixed rate
	aimed          Feature = "aimed"      // faults follow cues
	rehearsing     Feature = "rehearsals" // recoveries are planned from the running engines
	proxies        Feature = "proxies"
	splits         Feature = "splits"
	merges         Feature = "merges"
	leaseUse       Feature = "leases"
	authUse        Feature = "auth"
	sharedStreams  Feature = "shared-stream" // several watchers use one stream
	prefixQuotas   Feature = "prefix-quota"
	tenantUse      Feature = "tenants"
	tenantMoves    Feature = "tenant-moves"  // a tenant is imported, and later fenced
	liveMove       Feature = "live-move"     // that tenant follows its source instead
	tenantSource   Feature = "tenant-source" // the followed source is a tenant
	transfers      Feature = "transfers"
	balancer       Feature = "balancer"
	rests          Feature = "rests" // clients pause, so that ranges quiesce
	shortLogs      Feature = "short-logs"
	lsmCompactions Feature = "lsm-compactions"
	largeValues    Feature = "large-values"
	ballast        Feature = "ballast"        // up to 2,000 further keys
	crowd          Feature = "crowd"          // dozens of further clients send bursts
	lowMemory      Feature = "low-memory"     // queues and caches hold only a few requests
	writePressure  Feature = "write-pressure" // an engine's level 0 grows deep
	idleNodes      Feature = "idle-nodes"     // nodes release their caches despite their clients
	slowPlanning   Feature = "slow-planning"
	slowSnapshots  Feature = "slow-snapshots"
	lastingOutage  Feature = "outage"
	longOutage     Feature = "long-outage"
	lostRanges     Feature = "lost-ranges"
	rangeRecovery  Feature = "range-recovery" // ranges lose their quorum for good, and are recovered while the others serve
	halfWorking    Feature = "half-working"   // a member fails, but keeps answering the sequencer
	zoneLoss       Feature = "zone-loss"
	wipedFounders  Feature = "wiped-founders" // a majority of the founders bootstraps a second cluster
	lowThresholds  Feature = "thresholds"     // the product's shortcuts begin at tiny sizes
	fills          Feature = "fills"          // clients write runs of keys, and read around the newest
	scrubs         Feature = "scrubs"
	derivedDamage  Feature = "derived-damage"
	wrongClocks    Feature = "wrong-clocks"
	slowLinkUse    Feature = "slow-links" // reads of history take time, and a watcher must catch up with steady writes

	crashes       Feature = "crashes"
	blackouts     Feature = "blackouts" // all nodes crash together
	plannedStops  Feature = "planned-stops"
	absences      Feature = "absences" // a member is away at the beginning
	pauses        Feature = "pauses"
	fullDisks     Feature = "full-disks"
	slowDisks     Feature = "slow-disks"
	slowWorkers   Feature = "slow-workers"
	starvedTasks  Feature = "starved-tasks"  // some background tasks get no core
	sluggishTasks Feature = "sluggish-tasks" // background tasks are late at every step
	slowTasks     Feature = "slow-work"      // some kinds of background work are slow, so large deletions stay pending
	earlyTimeouts Feature = "early-timeouts"
	heldFollowers Feature = "held-followers" // a follower gets the entries of seconds at once
	readErrors    Feature = "read-errors"
	wipes         Feature = "wipes" // registered nodes return with empty disks
	lossyNetwork  Feature = "lossy-network"
	partitions    Feature = "partitions"
	brokenStreams Feature = "broken-streams"
	silentStreams Feature = "silent-streams"
	deposals      Feature = "deposals"     // a leader does not hear of its successor
	lateCommits   Feature = "late-commits" // a coordinator's commit is held up
	stragglers    Feature = "stragglers"   // one replica misses its range's entries
)

// featureRule says how often a feature is drawn, and what it goes with.
type featureRule struct {
	feature Feature
	// percent is its chance in a world that can have it.
	percent float64
	// needs are added with the feature. It is left out of a world that has one of excludes.
	needs, excludes []Feature
	// layout features decide the servers and the places of replicas. They are drawn first, and a feature that is
	// drawn later never adds one: it is as likely in every layout that can have it.
	layout bool
	// long features make a world take seconds of CPU time.
	long bool
	// local features need no second node.
	local, fault bool
}

// featureRules are in the order of precedence. DESIGN.md gives the reason for each exclusion.
var featureRules = []featureRule{
	{feature: singleNode, percent: 5, layout: true, local: true},
	{feature: thirtyNodes, percent: 0.1, layout: true, long: true, needs: []Feature{manyNodes, scatter}, excludes: []Feature{nineNodes, longOutage, followSource}},
	{feature: nineNodes, percent: 1, layout: true, needs: []Feature{manyNodes, scatter}, excludes: []Feature{longOutage}},
	{feature: manyNodes, percent: 14, layout: true, needs: []Feature{spareNodes}, excludes: []Feature{joins, lostRanges}},
	{feature: joins, percent: 3, layout: true},
	{feature: twins, percent: 1.5, layout: true, needs: []Feature{joins}},
	{feature: spareNodes, percent: 40, layout: true},
	{feature: noSpares, percent: 100, layout: true, excludes: []Feature{spareNodes}},
	{feature: scatter, percent: 50, layout: true, needs: []Feature{spareNodes}, excludes: []Feature{joins, wipes}},
	{feature: proxies, percent: 35, layout: true},

	{feature: longRun, percent: 1, long: true, local: true},
	{feature: followSource, percent: 2, long: true, needs: []Feature{leaseUse}, excludes: []Feature{joins, ballast, recoveries, rehearsing, divergence}},
	{feature: tenantSource, percent: 0.5, needs: []Feature{followSource}, excludes: []Feature{authUse}},
	{feature: lateFounder, percent: 0.5, needs: []Feature{lastingOutage}, excludes: []Feature{
		joins, followSource, moves, memberChanges, recoveries, rehearsing, spareNodes, longOutage,
	}},
	{feature: divergence, percent: 4, needs: []Feature{moves}, excludes: []Feature{recoveries, rehearsing, backupSchedule, memberChanges, autoSplits}},
	{feature: hotRange, percent: 0.3, long: true, needs: []Feature{autoSplits}, excludes: []Feature{
		followSource, splits, balancer, rests, prefixQuotas, authUse, lowMemory, writePressure, memberChanges, recoveries,
	}},
	{feature: lostRanges, percent: 6, needs: []Feature{lastingOutage, spareNodes, splits}, excludes: []Feature{joins, followSource, lateFounder, wipes}},
	{feature: rangeRecovery, percent: 3, long: true, needs: []Feature{spareNodes}, excludes: []Feature{
		joins, followSource, divergence, memberChanges, recoveries, rehearsing, backupSchedule, placementRules, tenantMoves, derivedDamage, wipes,
	}},
	{feature: autoSplits, percent: 10, needs: []Feature{moves}, excludes: []Feature{ballast}},
	{feature: moves, percent: 45, needs: []Feature{spareNodes}, excludes: []Feature{joins}},
	{feature: memberChanges, percent: 6, excludes: []Feature{joins}},
	{feature: recoveries, percent: 4, needs: []Feature{authUse}, excludes: []Feature{joins}},
	{feature: rehearsing, percent: 30, excludes: []Feature{joins, memberChanges}},
	{feature: longOutage, percent: 0.05, needs: []Feature{lastingOutage}, excludes: []Feature{backupSchedule, divergence}},
	{feature: backupSchedule, percent: 6},
	{feature: oldVersion, percent: 8, excludes: []Feature{joins}},
	{feature: zoneLoss, percent: 3, long: true, needs: []Feature{manyNodes}},
	{feature: halfWorking, percent: 1.5, long: true, needs: []Feature{spareNodes}, excludes: []Feature{joins}},
	{feature: wipedFounders, percent: 1, long: true, needs: []Feature{spareNodes}, excludes: []Feature{joins}},
	{feature: fiveVoters, percent: 1, needs: []Feature{lastingOutage}, excludes: []Feature{spareNodes, joins, lateFounder, memberChanges}},
	{feature: lastingOutage, percent: 2, long: true},
	{feature: zoneLabels, percent: 40, excludes: []Feature{joins, zoneLoss}},
	{feature: placementRules, percent: 30, needs: []Feature{moves}, excludes: []Feature{lastingOutage, zoneLoss, halfWorking, wipedFounders, divergence, hotRange}},
	{feature: tightDisks, percent: 8, needs: []Feature{moves}, excludes: []Feature{divergence, hotRange}},
	{feature: splits, percent: 90, local: true},
	{feature: merges, percent: 35, needs: []Feature{splits}},
	{feature: leaseUse, percent: 50, local: true},
	{feature: authUse, percent: 20, local: true},
	{feature: tenantUse, percent: 12, needs: []Feature{authUse}, excludes: []Feature{longOutage}, local: true},
	{feature: tenantMoves, percent: 1, long: true, needs: []Feature{tenantUse}, excludes: []Feature{lateFounder, wipes, thirtyNodes, rehearsing}},
	{feature: liveMove, percent: 1, needs: []Feature{tenantMoves}},
	{feature: sharedStreams, percent: 40, local: true},
	{feature: prefixQuotas, percent: 15},
	{feature: transfers, percent: 60},
	{feature: balancer, percent: 40},
	{feature: rests, percent: 35},
	{feature: shortLogs, percent: 60},
	{feature: lsmCompactions, percent: 20, local: true},
	{feature: largeValues, percent: 20, local: true},
	{feature: ballast, percent: 4, local: true},
	{feature: crowd, percent: 10, local: true},
	{feature: lowMemory, percent: 20, local: true},
	{feature: writePressure, percent: 4, local: true},
	{feature: idleNodes, percent: 10, local: true},
	{feature: slowPlanning, percent: 10},
	{feature: slowSnapshots, percent: 50},
	{feature: lowThresholds, percent: 90, local: true},
	{feature: fills, percent: 35, excludes: []Feature{followSource, autoSplits}, local: true},
	{feature: scrubs, percent: 20, excludes: []Feature{longOutage}, local: true},
	{feature: derivedDamage, percent: 8, needs: []Feature{scrubs}, local: true, excludes: []Feature{
		followSource, lateFounder, divergence, recoveries, rehearsing, backupSchedule, readErrors, wipes,
	}},
	{feature: wrongClocks, percent: 30, excludes: []Feature{derivedDamage}, local: true},
	{feature: slowLinkUse, percent: 15, needs: []Feature{lowThresholds}},
	{feature: aimed, percent: 85, local: true},

	{feature: crashes, percent: 70, fault: true, local: true},
	{feature: blackouts, percent: 30, fault: true},
	{feature: plannedStops, percent: 30, fault: true},
	{feature: absences, percent: 30, fault: true},
	{feature: pauses, percent: 40, fault: true},
	{feature: fullDisks, percent: 20, fault: true},
	{feature: slowDisks, percent: 40, fault: true},
	{feature: slowWorkers, percent: 40, fault: true},
	{feature: starvedTasks, percent: 40, fault: true},
	{feature: sluggishTasks, percent: 25, fault: true},
	{feature: slowTasks, percent: 20, fault: true},
	{feature: earlyTimeouts, percent: 35, fault: true},
	{feature: heldFollowers, percent: 50, fault: true},
	{feature: readErrors, percent: 15, fault: true, excludes: []Feature{divergence, rehearsing}},
	{feature: wipes, percent: 10, fault: true, excludes: []Feature{
		joins, followSource, lateFounder, moves, memberChanges, recoveries, rehearsing, backupSchedule, longOutage, halfWorking, zoneLoss, wipedFounders,
	}},
	{feature: lossyNetwork, percent: 40, fault: true},
	{feature: partitions, percent: 50, fault: true},
	{feature: brokenStreams, percent: 50, fault: true},
	{feature: silentStreams, percent: 40, fault: true},
	{feature: deposals, percent: 40, fault: true},
	{feature: lateCommits, percent: 30, fault: true},
	{feature: stragglers, percent: 60, fault: true},
}

// IsLong reports whether a world with these features is one of the few that take seconds of CPU time.
func IsLong(features []Feature) bool {
	return slices.ContainsFunc(features, func(f Feature) bool { return ruleOf(f).long })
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
