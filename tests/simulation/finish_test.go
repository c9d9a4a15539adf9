package simulation

import "testing"

// A planned stop can outlast the faults, and take the question for the last revision with it.
func TestLastRevisionIsAskedAgainAfterARestart(t *testing.T) {
	t.Parallel()
	w := quiet(t, Options{Seed: 1, Nodes: 3, Shards: 1})
	written := w.ask(t, w.nodes[0], putOf("a", 0)).Put.Header.Revision
	// Without a sequencer, no node has an answer before its own crash.
	must(t, w.sequencer().crashFor(soonBack, deathNoticed))
	for _, n := range w.nodes {
		if !n.down {
			n.after(0, func() { w.failedIf(n.crashFor(soonBack, deathNoticed)) })
		}
	}
	last, _, err := w.askLastRevision()
	if err != nil || last < written {
		t.Errorf("the last revision is %d (%v), want at least %d", last, err, written)
	}
}
