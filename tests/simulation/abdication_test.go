package simulation

import (
	"bytes"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/durable"
)

// A transfer rejects proposals until it ends. One to a dead voter would keep the range from serving
// for an election timeout after the sequencer is back.
func TestLeaderAbdicatesOnlyToAVoterThatAnswers(t *testing.T) {
	var log bytes.Buffer
	w := quiet(t, Options{Seed: 1, Nodes: 3, Shards: 1, IdleTicks: 1000, Log: &log})
	w.awaitVersion(t)
	w.placeSequencer(t, w.nodes[2])
	w.put(t, w.nodes[0], "a")
	deliver := w.net.deliver
	w.net.deliver = func(from, to int, msg any) {
		deliver(from, to, &frame{slices.DeleteFunc(slices.Clone(msg.(*frame).messages), func(m groupMessage) bool { return m.group == durable.MetaGroupID })})
	}
	must(t, w.nodes[2].crashFor(time.Hour, deathNoticed))
	w.pass(t, 6*electionTimeout)
	heirs := map[string]bool{}
	for _, m := range regexp.MustCompile(`transferring range leadership.*"to": (\d)`).FindAllStringSubmatch(log.String(), -1) {
		heirs[m[1]] = true
	}
	if !heirs["1"] || !heirs["2"] || heirs["3"] {
		t.Errorf("leadership was offered to the replicas %v, want 1 and 2", heirs)
	}
}

// A voter that receives nothing keeps asking for votes, but is no part of a quorum.
func TestDeafVoterDoesNotCountTowardsAQuorum(t *testing.T) {
	l := newLagging(t, 3)
	l.put(t, l.nodes[0], "m")
	l.placeLeader(t, 2, l.nodes[0])
	deliver := l.net.deliver
	l.net.deliver = func(from, to int, msg any) {
		deliver(from, to, &frame{slices.DeleteFunc(slices.Clone(msg.(*frame).messages), func(m groupMessage) bool { return m.group == 2 && to == 1 })})
	}
	must(t, l.survivor.start())
	written := l.start(t, l.nodes[0], putOf("m", 0))
	l.snapshotPause = electionTimeout / 2
	l.pass(t, 2*electionTimeout)
	for range 30 {
		var refused error
		l.nodes[0].core.Ranges.Leaders.Transfer(2, 0, func(err error) { refused = err })
		if l.pass(t, tickInterval); refused == nil {
			t.Fatal("the leader has begun a transfer while its quorum waits for a snapshot")
		}
	}
	l.snapshotPause = 0
	l.until(t, 2*electionTimeout, "the write", func() bool { return written() > 0 })
}
