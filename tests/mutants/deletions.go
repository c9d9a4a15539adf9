package main

var (
	passBeginsAtDeletion = edit{"mvcc/compaction.go", "if p.rev <= to.Highest(p.start, p.end) {", "if p.rev < to.Highest(p.start, p.end)-1 {"}

	// deletionMutants show only while a large deletion is pending.
	deletionMutants = []mutant{
		{
			// The compactor never asks for such a pass. If it did, the refusal would end the node.
			name: "store-compacts-at-pending-deletion", rule: "R9",
			change: "The store lets a compaction begin at or just above a span deletion that is not written out.",
			edits:  []edit{passBeginsAtDeletion},
			test:   &unitTest{"./mvcc", "TestWhatWaitsForAPendingDeletion"},
		},
		{
			name: "compaction-at-pending-deletion", rule: "R9",
			change: "A compaction begins at or just above a span deletion that is not written out.",
			edits:  []edit{passBeginsAtDeletion, {"range/integrity/compactions.go", "p.Revision-1, mvcc.UnboundedThreshold", "p.Revision+1, mvcc.UnboundedThreshold"}},
		},
		{
			name: "remote-pending-deletion-one-late", rule: "R6",
			change: "The history of a remote range counts as complete at a deletion that is not written out.",
			edits:  []edit{{"proxy/remote/feeds.go", "min(complete, p.Revision-1)", "min(complete, p.Revision)"}},
		},
	}
)
