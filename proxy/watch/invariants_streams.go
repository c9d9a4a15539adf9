package watch

import "github.com/hawser-kv/hawser/internal/invariants"

// verifiedStreams is the largest number of streams whose bytes are added up in each step.
const verifiedStreams = 256

// verify compares the running sums, which decide when a queue is full, with the streams.
func (b *queueBudget) verify(streams map[int64]*Stream) {
	if len(streams) > verifiedStreams {
		return
	}
	var ofStreams, ofPrincipals, excesses, ofReaders int
	for _, s := range streams { // in any order: summed
		ofStreams += s.bytes
		if s.isRead() {
			ofReaders += s.bytes
		}
	}
	if b.ofReaders != ofReaders {
		invariants.Failf("queues: the streams that are read have %d bytes, and %d are counted", ofReaders, b.ofReaders)
	}
	for _, p := range b.principals { // in any order: summed
		ofPrincipals += p.queued
		excesses += b.excess(p)
	}
	if b.queued != ofStreams || b.queued != ofPrincipals || b.excesses != excesses {
		invariants.Failf("queues: %d bytes are counted, %d in excess; the streams have %d, and the principals %d, %d in excess",
			b.queued, b.excesses, ofStreams, ofPrincipals, excesses)
	}
}
