package simulation

import (
	"slices"
	"testing"
)

// faultFinders are the cases that have found a fault of the product. A change may give a seed another
// course, so each fault also has a test beside its code.
var faultFinders = map[string]Case{
	"counts of a snapshot with a lower floor; abdication to a deaf voter": {
		Seed: 703672152327, With: []Feature{lastingOutage, spareNodes, moves, shortLogs, sharedStreams}, Without: []Feature{longOutage},
	},
	"merged replica that keeps its span":       {Seed: 554484231776},
	"recovery from a deposed leader's log":     {Seed: 953937568054},
	"recovery during a change of replicas":     {Seed: 953937568827},
	"alarm of a merged corrupt replica":        {Seed: 40, Without: []Feature{longOutage}},
	"error at a deposed leader's registration": {Seed: 351688997582},
	"history from two lost replicas in turn":   {Seed: 839055527068},
	"merge behind a silent sender's snapshot":  {Seed: 718756754208},
	"write at the moment of quiescence":        {Seed: 245197790599},
	"delegate that lost its leadership":        {Seed: 975184630523},
	"write behind many large expired leases":   {Seed: 408048220230},
	"rejection behind a dropped grant":         {Seed: 17809661985, Without: []Feature{fiveVoters}},
	"change of replicas behind a snapshot":     {Seed: 677859159808},
	"demotion that no stalled replica knows":   {Seed: 17809661935},
	"corrupt range that was merged away":       {Seed: 91712330857},
	"recovery with a blank voter in a move":    {Seed: 419644071716},
	"member with an outdated release":          {Seed: 258849232429},
	"expiry on a server full of writes":        {Seed: 424255599867},
	"split that a lost range cannot apply":     {Seed: 379037366500},
	"counts after an interrupted snapshot":     {Seed: 288083695373},
	"readiness beside an unreported voter":     {Seed: 95871150302},
	"first latch late in an outage":            {Seed: 157538124372}, // a fault of the checker
	"unknown delete between two leases":        {Seed: 890338691203}, // a fault of the checker
	"wide write among splits and merges":       {Seed: 213894142693},
	"write behind restarted wide writes":       {Seed: 240600681691},
	"write too wide to latch in order":         {Seed: 226818526066},
	"recovery during a change of meta voters":  {Seed: 352995522377},
	"compaction beside a series of snapshots":  {Seed: 424800595212},
	"repair of a range that lost its leader":   {Seed: 899611668551, With: []Feature{tenantMoves}},
	"read at a replica that never began":       {Seed: 879971570429},
	"expiry rejected during an election":       {Seed: 449769320943},
	"snapshot from before a move's watch":      {Seed: 1660648693877, With: []Feature{tenantMoves}},
	"avoidance that outlasts a restart":        {Seed: 8851465275908},
}

func TestSeedsThatFoundFaults(t *testing.T) {
	if testing.Short() {
		t.Skip("each world takes seconds")
	}
	for name, c := range faultFinders {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if !slices.Contains(c.With, tenantMoves) { // These features are younger than its seed.
				c.Without = append(c.Without, tenantMoves, tenantSource)
			}
			c.Without = append(c.Without, drills, noSpares) // So are these.
			if _, err := Simulate(c.options()); err != nil {
				t.Errorf("%.3000v\nto see it again: %s", err, c.Command())
			}
		})
	}
}
