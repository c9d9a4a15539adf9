package main

// depositMutants break the deposits by which a transaction's data bypasses the sequencer.
var depositMutants = []mutant{
	{
		name: "deposit-answered-at-proposal", rule: "R7",
		change: "A leader answers a deposit before it is committed.",
		edits:  []edit{{"range/replica/deposits.go", "q.deposit = r", "q.deposit = r; defer q.answerDeposit(nil)"}},
	},
	{
		name: "failed-deposit-referred-to", rule: "R7",
		change: "A commit refers to a deposit that has failed.",
		edits:  []edit{{"proxy/router/deposits.go", "case a.err != nil:", "case false:"}},
	},
	{
		name: "deposit-not-stored", rule: "R7",
		change: "A replica keeps deposits only in memory.",
		edits:  []edit{{"range/replica/deposits.go", "a.deposits, err = deposit.Load(", "_, err = deposit.Load("}},
	},
	{
		name: "deposit-not-in-snapshot", rule: "R7",
		change: "A range's snapshot leaves out its deposits.",
		edits: []edit{{
			"range/snapshot/source.go", "s.parts = append(s.parts, part{lower: durable.GroupKey(group, kind),",
			"if kind == durable.KindState && group != durable.MetaGroupID { continue }; s.parts = append(s.parts, part{lower: durable.GroupKey(group, kind),",
		}},
	},
	{
		name: "orphaned-deposit-stays", rule: "R7",
		change: "A new leader does not discard the deposits of its predecessor.",
		edits:  []edit{{"range/replica/sequencer.go", "l.requests.unlatched = l.proposals.deposits.Owners()", ""}},
	},
	{
		name: "span-deletion-deposited", rule: "R7",
		change: "Effects with a span deletion are deposited too, so a replica that applies them in one batch with earlier writes miscounts.",
		edits: []edit{
			{"proxy/router/deposits.go", "mvcc.MayHaveSpan(p.Effects):", "false && mvcc.MayHaveSpan(p.Effects):"},
			{"range/replica/deposits.go", "return e.IsSpan() || !span.Contains(e.Key) })", "return !holdsEffect(span, &e) })"},
		},
	},
	{
		name: "sent-commit-rejected", rule: "R7",
		change: "A transaction is rejected at its deadline although its commit has been sent.",
		edits:  []edit{{"proxy/router/transaction.go", "switch d, err := decision.only(); {", "x.t.interruption = x.calledOff\n\tswitch d, err := decision.only(); {"}},
		test:   &unitTest{"./proxy/router", "TestASentCommitIsNotRejectedAtTheDeadline"},
	},
	{
		name: "deposit-discarded-unregistered", rule: "R7",
		change: "A leader discards a deposit while it ignores decisions.",
		edits:  []edit{{"range/replica/deposits.go", "if l.reg.phase != regOpen {", "if !l.serving {"}},
		test:   &unitTest{"./range/replica", "TestScenarios"},
	},
	{
		name: "latched-deposit-discarded", rule: "R7",
		change: "A registration with the same sequencer discards the deposits of the latches that it keeps.",
		edits:  []edit{{"range/replica/deposits.go", " && l.requests.givenLatch(owner) == nil {", " {"}},
		test:   &unitTest{"./range/replica", "TestScenarios"},
	},
	{
		name: "deposed-sequencer-discards-deposit", rule: "R7",
		change: "A registration with a deposed sequencer discards the deposits that its successor may decide.",
		edits:  []edit{{"range/replica/deposits.go", "d.Epoch <= l.reg.e", "d.Epoch > 0"}},
		test:   &unitTest{"./range/replica", "TestScenarios"},
	},
	{
		name: "recovery-passes-lost-deposit", rule: "R7",
		change: "A recovery takes a transaction for whole although no survivor has one of its deposits.",
		edits:  []edit{{"backup/recovery/deposits.go", "e.torn[lost.revision] = true", ""}},
	},
	{
		name: "heads-for-a-reader-of-values", rule: shortcutRule,
		change: "A transaction that compares a value on another node gets the key without it.",
		edits:  []edit{{"proxy/router/view.go", " && !readsValues(req.Txn)", ""}},
	},
	{
		name: "recovery-ignores-stored-deposits", rule: "R7",
		change: "A recovery finds only the deposits of unapplied entries.",
		edits:  []edit{{"backup/recovery/replicas.go", "r.deposits, err = deposit.Load(", "_, err = deposit.Load("}},
	},
}
