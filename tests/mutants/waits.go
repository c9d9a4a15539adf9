package main

// waitMutants each bring back a wait for a stranger that the availability promise once excepted.
var waitMutants = []mutant{
	{
		name: "dead-proxy-keeps-close", rule: "promise 1",
		change: "A lease stays closed for ten seconds after the proxy that revokes it has fallen silent.",
		edits:  []edit{{"placement/sequencer/patience.go", "g.abandoned(c) || ", ""}},
		test:   &unitTest{"./tests/simulation", "TestLeaseOutlivesAProxyThatDiesRevokingIt"},
	},
	{
		name: "quota-estimates-late", rule: "promise 1",
		change: "A prefix with a quota takes no puts for seconds after one of its ranges has become unavailable.",
		edits:  []edit{{"space/prefixquota/survey.go", "p.refusals == patience ||", "p.refusals == 4*patience ||"}},
		test:   &unitTest{"./tests/simulation", "TestPrefixQuotaOutlivesALostRange"},
	},
	{
		name: "expiry-shares-queue", rule: "promise 1",
		change: "A queue that clients have filled rejects the latches of lease expiries.",
		edits:  []edit{{"proxy/router/multi.go", "System: m.o.isExpiry()", "System: false"}},
		test:   &unitTest{"./tests/simulation", "TestLeaseExpiresInAFullQueue"},
	},
	{
		name: "expiry-shares-deletions", rule: "promise 1",
		change: "The expiry of a large lease waits while clients keep the most large deletes pending.",
		edits:  []edit{{"proxy/router/spans.go", "return 2 * o.r.cfg.MaxPendingSpans", "return o.r.cfg.MaxPendingSpans"}},
		test:   &unitTest{"./proxy/router", "TestExpiryHasDeletionsThatClientsCannotTake"},
	},
}
