package watch

import "github.com/hawser-kv/hawser/internal/invariants"

// verifiedStreams is the largest number of streams whose bytes are added up in each step.
const verifiedStreams = 256

// verifyQueuedBytes compares the running sums, which decide when a queue is full, with the streams.
func (h *Hub) verifyQueuedBytes() {
	if len(h.streams) > verifiedStreams {
		return
	}
	var ofStreams, ofPrincipals, excesses int
	for _, s := range h.streams { // in any order: summed
		ofStreams += s.bytes
	}
	for _, p := range h.principals { // in any order: summed
		ofPrincipals += p.queued
		excesses += h.excess(p)
	}
	if h.queued != ofStreams || h.queued != ofPrincipals || h.excesses != excesses {
		invariants.Failf("queues: %d bytes are counted, %d in excess; the streams have %d, and the principals %d, %d in excess",
			h.queued, h.excesses, ofStreams, ofPrincipals, excesses)
	}
}
