package simulation

import (
	"fmt"
	"hash/fnv"
	"io"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// Case names a run. The seed draws the features, and the sizes and rates that go with them.
type Case struct {
	Seed uint64
	// Variant gives the same world another course of events.
	Variant uint64
	// With and Without overrule the draw. With Only, no further features are drawn.
	With, Without []Feature
	Only          bool
	// Log is Options.Log.
	Log io.Writer
}

const (
	// A long run takes longSteps, and more until it has answered longAnswers requests.
	longSteps, longAnswers = 5000, 500
	// Any other world takes smallSteps, and more until it has answered a drawn number of requests.
	smallSteps = 1000
	// faultlessOdds: one of so many seeds draws no fault. Revisions must be dense there.
	faultlessOdds = 12
	// longestOutage bounds the time that a long outage adds.
	longestOutage = 3 * time.Hour
)

// rng returns the source of one choice. Each has its own, so that dropping a feature changes no other.
func (c Case) rng(choice string) *rand.Rand {
	h := fnv.New64a()
	h.Write([]byte(choice))
	return rand.New(rand.NewPCG(c.Seed, h.Sum64()))
}

func oneOf[T any](c Case, choice string, values ...T) T {
	return values[c.rng(choice).IntN(len(values))]
}

// Features returns the features of the case. It fails if With and Without contradict each other.
func (c Case) Features() (set []Feature, err error) {
	for _, f := range c.Without {
		if ruleOf(f).feature == "" {
			return nil, fmt.Errorf("unknown feature %q", f)
		}
	}
	for _, f := range c.With {
		if set, err = addFeature(set, f, c.Without); err != nil {
			return nil, err
		}
	}
	faultless := c.rng("faultless").IntN(faultlessOdds) == 0
	for _, r := range featureRules {
		if c.Only || r.fault && faultless || !c.draws(r.feature) {
			continue
		}
		if larger, err := addFeature(set, r.feature, c.Without); err == nil && (r.layout && r.feature != scatter || !addsLayout(larger[len(set):], r.feature)) {
			set = larger
		}
	}
	return slices.DeleteFunc(Features(), func(f Feature) bool { return !slices.Contains(set, f) }), nil
}

// draws reports whether the seed wants a feature, whatever else it has.
func (c Case) draws(f Feature) bool { return 100*c.rng(string(f)).Float64() < ruleOf(f).percent }

// addsLayout reports whether what a feature has brought along changes the layout.
func addsLayout(added []Feature, f Feature) bool {
	return slices.ContainsFunc(added, func(other Feature) bool { return other != f && ruleOf(other).layout })
}

// Command returns the command that replays the case.
func (c Case) Command() string {
	command := fmt.Sprint("-seed ", c.Seed)
	if c.Variant != 0 {
		command += fmt.Sprint(" -variant ", c.Variant)
	}
	if c.Only {
		command += " -only"
	}
	if len(c.With) > 0 {
		command += " -with " + JoinFeatures(c.With)
	}
	if len(c.Without) > 0 {
		command += " -without " + JoinFeatures(c.Without)
	}
	if invariants.Enabled { // That build has small constants, which give a seed another course.
		return fmt.Sprintf("make sim SIMFLAGS='%s'", command)
	}
	return "go run ./tests/simulation/explore " + command
}

// JoinFeatures returns features as a flag takes them.
func JoinFeatures(features []Feature) string {
	names := make([]string, len(features))
	for i, f := range features {
		names[i] = string(f)
	}
	return strings.Join(names, ",")
}

// Options returns the world of the case. Its errors are those of Features.
func (c Case) Options() (Options, error) {
	features, err := c.Features()
	if err != nil {
		return Options{}, err
	}
	d := drawing{c, features}
	o := Options{
		Seed: c.Seed, Variant: c.Variant, Aim: d.has(aimed), Patience: 2000, Drift: 50, Log: c.Log,
		Shards: oneOf(c, "workers", 1, 2, 2, 4), Registers: !d.has(singleNode), BoundStep: oneOf[int64](c, "bound step", 0, 0, 1, 1000),
		QueryWindow: oneOf(c, "query window", 0, 0, 0, time.Millisecond, 10*time.Millisecond),
	}
	d.size(&o)
	d.workload(&o)
	d.storage(&o)
	d.faults(&o)
	if !d.has(singleNode) {
		d.cluster(&o)
		d.operations(&o)
	}
	return o, nil
}

// drawing turns features into options.
type drawing struct {
	Case
	features []Feature
}

func (d drawing) has(f Feature) bool { return slices.Contains(d.features, f) }

// size makes the world small, unless it is a long run. Most faults need few keys and a few seconds.
func (d drawing) size(o *Options) {
	if d.has(longRun) {
		o.Steps, o.Answers = longSteps, longAnswers
		o.Clients, o.Keys = oneOf(d.Case, "clients", 6, 10, 16), oneOf(d.Case, "keys", 6, keyCount, keyCount, 90)
		return
	}
	o.Steps, o.Answers = smallSteps, oneOf(d.Case, "answers", 80, 150, 250)
	o.Clients, o.Keys = oneOf(d.Case, "clients", 6, 10, 16), oneOf(d.Case, "keys", 6, 12, keyCount, keyCount)
	o.FaultPace = oneOf(d.Case, "fault pace", 15, 30, 60)
	o.SyncPause = oneOf(d.Case, "sync pause", 0, 0, 7*time.Millisecond, 17*time.Millisecond)
	o.WarmUp = d.rng("cold start").IntN(8) > 0
}

func (d drawing) workload(o *Options) {
	o.mix = drawMix(d.Case)
	if d.has(derivedDamage) { // The history's model allows wrong counts only in deletes outside transactions.
		o.mix.weights[spanTxnKind] = 0
	}
	if d.has(derivedDamage) || d.has(followSource) { // Nor does it know compares of wrong rows, or the values of a source.
		o.mix.variedPercent = 0
	}
	o.Leases, o.Auth, o.LargeValues, o.Merges = d.has(leaseUse), d.has(authUse), d.has(largeValues), d.has(merges)
	o.Tenants, o.Fills = d.has(tenantUse), d.has(fills)
	if d.has(splits) {
		o.Splits = oneOf(d.Case, "split count", 2, 6, 12)
	}
	if o.Merges {
		o.Splits += oneOf(d.Case, "splits to merge", 2, 10)
	}
	if o.SharedStream = d.has(sharedStreams); d.has(prefixQuotas) {
		o.PrefixKeys = int64(o.Keys * oneOf(d.Case, "prefix quota", 1, 8))
		// A server admits a sixteenth of the quota at once. Less than its clients send makes them queue,
		// and only the gRPC handlers take those for a lost range out of that share.
		if d.has(lastingOutage) {
			o.PrefixKeys = 4096
		}
	}
	if d.has(crowd) {
		o.Crowd = 42
	}
	if d.has(ballast) {
		o.Ballast = oneOf(d.Case, "ballast keys", 200, 600, 2000)
	}
	if d.has(rests) {
		o.IdleTicks, o.Rests = oneOf(d.Case, "idle ticks", 12, 12, 12, 31)+d.rng("idle jitter").IntN(5), true
	}
}

func (d drawing) storage(o *Options) {
	o.Compactions, o.Pressure, o.Idle = d.has(lsmCompactions), d.has(writePressure), d.has(idleNodes)
	if d.has(lowThresholds) {
		o.thresholds = drawThresholds(d.Case)
		if !IsLong(d.features) {
			o.thresholds.batches = drawBatchLimits(d.Case)
		}
	}
	if o.DamageDerived = d.has(derivedDamage); d.has(scrubs) {
		o.ScrubInterval = oneOf(d.Case, "scrub interval", time.Second, 2*time.Second, 4*time.Second)
		o.ScrubPartBytes = oneOf(d.Case, "scrub part", 8<<10, 64<<10, 0)
	}
	if d.has(shortLogs) {
		o.KeepEntries, o.MaxLogBytes = oneOf[uint64](d.Case, "log entries", 4, 4, 32), 1
	}
	if d.has(lowMemory) {
		o.Memory = oneOf(d.Case, "memory", 1, 1, 4, 16)
	}
}

func (d drawing) faults(o *Options) {
	if d.has(wrongClocks) {
		o.ClockSteps = oneOf(d.Case, "clock steps", 2*time.Second, 20*time.Second, time.Hour)
	}
	o.FaultWeights = map[Feature]int{}
	for _, f := range d.features {
		if ruleOf(f).fault {
			o.Faults, o.FaultWeights[f] = true, oneOf(d.Case, "weight of "+string(f), 1, 2, 6)
		}
	}
	o.Rare = oneOf(d.Case, "fault rate", 2, 6, 12, 24)
	if d.has(moves) || d.has(followSource) || d.has(joins) || d.has(tenantMoves) { // Their jobs need time between faults, and bring their own.
		o.Rare = max(o.Rare, 6)
	}
	if o.FaultPace > 0 {
		o.Rare = oneOf(d.Case, "paced fault rate", 1, 3, 10)
	}
}

func (d drawing) cluster(o *Options) {
	o.Network = NetworkOptions{MinDelay: 200 * time.Microsecond, MaxDelay: oneOf(d.Case, "delay", 2*time.Millisecond, 10*time.Millisecond), Repeated: 10}
	if d.has(lossyNetwork) {
		rate := oneOf(d.Case, "loss", 2, 10)
		o.Network.Lost, o.Network.Late, o.Network.Broken = rate, rate, 2*rate
	}
	switch o.Nodes = oneOf(d.Case, "nodes", 3, 3, 3, 5); {
	case d.has(lateFounder):
		o.Nodes = 3
	case d.has(fiveVoters):
		o.Nodes = 5
	case d.has(lostRanges):
		o.Nodes, o.Replicas = 5, 3
	case d.has(manyNodes):
		o.Nodes, o.Replicas = oneOf(d.Case, "many nodes", 6, 7), 3
		if d.has(nineNodes) {
			o.Nodes = 9
		} else if d.has(thirtyNodes) {
			o.Nodes = 30
		}
		o.PartialCuts = oneOf(d.Case, "partial cuts", true, true, true, false)
		o.HeavyRate = oneOf[int64](d.Case, "heavy rate", 0, 40, 150, 800, 800)
	case d.has(halfWorking), d.has(wipedFounders), d.has(rangeRecovery):
		o.Nodes, o.Replicas = 5, 3
	case d.has(spareNodes):
		o.Nodes, o.Replicas = oneOf(d.Case, "nodes with spares", 4, 4, 5), 3
	case d.has(memberChanges):
		o.Nodes, o.Replicas = oneOf(d.Case, "founders", 1, 2, 3, 3, 5), oneOf(d.Case, "replicas", 0, 3)
	}
	o.Scatter = d.has(scatter)
	if d.has(joins) {
		o.Pods, o.Nodes, o.Replicas, o.Twin = o.Nodes, 0, max(o.Replicas, oneOf(d.Case, "replicas", 3, 5)), d.has(twins)
	} else if d.has(splits) && !d.has(followSource) {
		ranges := oneOf(d.Case, "first ranges", 1, 2, 3, 6)
		if d.has(lostRanges) {
			ranges = max(ranges, 3)
		} else if o.Scatter {
			ranges = min(o.Keys, max(o.Nodes/2, min(ranges, 3)))
		}
		for i := 1; i < ranges; i++ {
			o.Boundaries = append(o.Boundaries, keyAt(i*o.Keys/ranges))
		}
	}
	if d.has(proxies) {
		o.Proxies = oneOf(d.Case, "proxy count", 1, 2)
	}
	if d.has(slowLinkUse) {
		o.SlowLinks = oneOf(d.Case, "link latency", 20*time.Millisecond, 50*time.Millisecond)
		o.thresholds.fitSlowLinks()
	}
	if d.has(slowSnapshots) {
		o.SnapshotRate = oneOf(d.Case, "snapshot rate", 100, 1000, 10_000)
	}
	o.Balance, o.NoTransfers, o.SlowPlanning = d.has(balancer), !d.has(transfers), d.has(slowPlanning)
}

func (d drawing) operations(o *Options) {
	o.Sizes, o.Diverge, o.Backups, o.Outage = d.has(autoSplits), d.has(divergence), d.has(backupSchedule), d.has(lastingOutage)
	o.LateFounder = d.has(lateFounder)
	if d.has(moves) {
		o.Moves = 30
	}
	o.Rules, o.TightDisks = d.has(placementRules), d.has(tightDisks)
	if three := []string{"a", "b", "c"}; d.has(zoneLoss) {
		o.Zones = three
	} else if d.has(zoneLabels) {
		o.Zones = oneOf(d.Case, "zone layout", three, three, three, []string{"a", "b"}, []string{"a", "b", "c", "d"}, []string{"a", "b", "c", ""}, []string{"a", "a", "b", "c"})
	}
	o.Rehearse, o.HotRange = d.has(rehearsing), d.has(hotRange)
	if o.HotRange {
		o.Moves = 1
	}
	if o.Scatter || d.has(lostRanges) { // They need a mover.
		o.Moves = max(o.Moves, 1)
	}
	if o.attrition = (attritionOptions{d.has(halfWorking), d.has(zoneLoss), d.has(wipedFounders), d.has(rangeRecovery)}); o.attrition.any() {
		o.Moves = max(o.Moves, 1)
	}
	if d.has(memberChanges) {
		o.MemberChanges, o.KeepRemoved = 8, oneOf(d.Case, "removed members run on", false, false, true)
	}
	if d.has(recoveries) {
		o.Disasters = o.Steps / smallSteps
	}
	if d.has(recoveries) || o.Rehearse {
		o.Boundaries = append(o.Boundaries, []byte("m")) // Nobody writes there, so only the marks show that it does not lag.
	}
	if d.has(followSource) {
		o.Follow, o.script, o.Steps = true, followAndPromote, smallSteps
	}
	if o.TenantMoves, o.LiveMove, o.TenantSource = d.has(tenantMoves), d.has(liveMove), d.has(tenantSource); o.TenantMoves {
		o.Steps = smallSteps
	}
	if d.has(oldVersion) {
		o.StoredVersion = oneOf[uint32](d.Case, "version", 1, 2, 3, 4, 5, 6, 7)
	}
	if d.has(longOutage) { // as many seeds for each order of magnitude
		o.OutageLasts = time.Duration(float64(longestOutage) * math.Pow(1000, -d.rng("outage length").Float64()))
	}
}
