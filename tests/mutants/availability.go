package main

// availabilityMutants break the promise of docs/reference/availability.md. Each takes back the fix of an outage.
var availabilityMutants = []mutant{
	{
		name: "fence-never-lifts", rule: "promise 1", required: true,
		change: "A range stays fast while one voter of five is away, and leaders abdicate while the fence waits for its snapshots.",
		edits: []edit{
			{"range/raftgroup/lag.go", "func (g *Group) FollowersBehind() (behind bool) {", "func (g *Group) FollowersBehind() (behind bool) { near := 0"},
			{"range/raftgroup/lag.go", "behind = behind || needsSnapshot ||", "behind = needsSnapshot ||"},
			{"range/raftgroup/lag.go", "\t})\n\treturn behind", "if !behind { near++ } }); return g.state == raft.StateLeader && near <= len(g.voters)/2"},
			{"placement/sequencer/control.go", "return p.Down && !p.Learner", "return false"},
			{"range/replica/election.go", "e.pollsSeen, e.reachedAt = polls, tick", "e.pollsSeen = polls"},
			{"range/replica/election.go", "if e.group.AwaitsSnapshot() {", "if false {"},
			{"range/replica/fence.go", "r.leader.need()", "r.leader.need(); r.leader.election.reachedAt = r.leader.tick"},
		},
	},
	{
		name: "absent-follower-is-near", rule: "promise 1", required: true,
		change: "A range is fast although a voter is silent or has none of it, if few entries are missing.",
		edits: []edit{
			{"range/raftgroup/lag.go", "needsSnapshot || !g.Sleep.Hears(id) || p.Match == 0 ||", "p.State == tracker.StateSnapshot ||"},
			{"placement/sequencer/control.go", "return p.Down && !p.Learner", "return false"},
		},
	},
	{
		name: "fast-ranges-off-ignored", rule: "promise 1",
		change: "Ranges are fast in spite of fast-ranges=off.",
		edits:  []edit{{"placement/sequencer/control.go", " || s.membership.settings().GetFastRangesOff()", ""}},
	},
	{
		name: "join-ignores-promises", rule: "promise 1",
		change: "The first seed of --join bootstraps a cluster whatever the others have promised to another process.",
		edits: []edit{
			{"placement/membership/seeds_founding.go", "c.proposal(t, founders, latest.Proposal)", "c.proposal(t, founders, nil); _ = latest"},
			{"placement/membership/seeds_founding.go", "if compareBallots(p.Promised, ballot) != 0 {", "if false {"},
		},
	},
	{
		name: "proxy-sticks-to-leader", rule: "promise 1",
		change: "A replica without a leader keeps writes, and their sender tries no other node.",
		edits: []edit{
			{"range/replica/leader.go", "l.leaderless >= l.limits.AbdicateTicks && l.requests.live.count > 0", "false"},
			{"proxy/remote/replaced.go", "l.r.passOverLeader(c.rangeID, l.node)", ""},
		},
	},
	{
		name: "lost-range-makes-unready", rule: "promise 1",
		change: "A node does not count as caught up while a range that it holds has no quorum.",
		edits:  []edit{{"placement/catchup/excuse.go", "u.mu.excused = ranges", ""}},
	},
	{
		name: "expiry-by-first-range", rule: "promise 3",
		change: "Expired leases are revoked together if their first keys were in the same range.",
		edits:  []edit{{"placement/sequencer/lease_expiring.go", "for _, pair := range pairs {", "for _, pair := range l.pairs[:min(len(l.pairs), 1)] {"}},
	},
	{
		name: "progress-target-moves", rule: "promise 1",
		change: "Each progress request replaces the one that waits.",
		edits:  []edit{{"proxy/watch/progress.go", "s.wanted[:min(n, maxWanted-1)]", "s.wanted[:0]"}},
	},
	{
		name: "unregistered-founder-abstains", rule: "promise 1",
		change: "After a change of members, a founder votes only once it has registered.",
		edits:  []edit{{"placement/membership/canvass.go", "a.admitVoter()", ""}},
	},
	{
		name: "coordinator-stays-behind", rule: "promise 1",
		change: "A coordinator retries until its own replica is not behind its latch, which in a busy range is never.",
		edits:  []edit{{"proxy/remote/view.go", "rev != newest || r.shared.Load() == 0 || !isKind(err, rangepb.Unresolved)", "true"}},
	},
	{
		name: "nudges-back-off", rule: "promise 1",
		change: "The nudges that move a feed to the majority back off to a minute.",
		edits:  []edit{{"proxy/watch/nudge.go", "min(p.nudges, maxPatience)", "min(p.nudges, 6*maxPatience)"}},
	},
	{
		name: "deletion-holds-watcher", rule: "promise 1",
		change: "A watcher keeps waiting for the events of a large delete whose range has gone.",
		edits:  []edit{{"proxy/watch/retries.go", "h.unparkAll()", ""}},
	},
	{
		name: "promotion-waits-for-lost-range", rule: "promise 1",
		change: "A promotion waits without limit for a range that has no quorum.",
		edits:  []edit{{"placement/control/scan.go", "s.members[i].Role.Leaving() || !s.staysLost(x)", "true"}},
	},
	{
		name: "quota-waits-for-lost-range", rule: "promise 1",
		change: "A prefix with a quota takes no puts while one of its ranges cannot be measured.",
		edits:  []edit{{"internal/usage/livesurvey.go", "if c.Reshaped(p) {", "if true {"}},
	},
	{
		name: "snapshot-never-urgent", rule: "promise 2",
		change: "A snapshot that a quorum waits for is paced like any other.",
		edits:  []edit{{"range/host/outgoing.go", "close(o.urgent)", ""}},
	},
	{
		name: "old-snapshot-keeps-span", rule: "promise 2",
		change: "An earlier leader's snapshot keeps its span reserved against that of the current leader.",
		edits:  []edit{{"range/host/incoming.go", "earlier.superseded()", ""}},
	},
	{
		name: "lost-range-holds-latches", rule: "promise 3",
		change: "Requests for an unavailable range keep their latches and memory, because no server notices the outage.",
		edits:  []edit{{"proxy/router/outage.go", "s.silence >= outageTicks && !s.out", "false"}},
	},
	{
		name: "queued-transactions-latch", rule: "promise 3",
		change: "Transactions that were queued when a range was lost take their other latches in turn.",
		edits:  []edit{{"proxy/router/latches.go", "if r.outages.refusesLatches(p.RangeID) {", "if false {"}},
	},
	{
		name: "fence-not-named", rule: "promise 4",
		change: "A sequencer behind its fence does not report it.",
		edits:  []edit{{"cmd/node/nodeloads.go", " Fence: c.Placement.Fence(),", ""}},
	},
}
