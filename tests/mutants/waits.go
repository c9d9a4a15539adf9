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
}
