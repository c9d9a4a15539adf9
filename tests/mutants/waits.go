package main

// waitMutants each bring back a wait for a stranger that the availability promise once excepted.
var waitMutants = []mutant{
	{
		name: "dead-proxy-keeps-close", rule: "promise 1",
		change: "A lease stays closed for ten seconds after the proxy that revokes it has fallen silent.",
		edits:  []edit{{"placement/sequencer/patience.go", "g.abandoned(c) || ", ""}},
		test:   &unitTest{"./tests/simulation", "TestLeaseOutlivesAProxyThatDiesRevokingIt"},
	},
}
