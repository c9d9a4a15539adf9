package simulation

import (
	"time"

	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/mvcc/counts"
	"github.com/hawser-kv/hawser/proxy/watch"
)

// thresholds are the sizes at which the product begins or ends a shortcut. They are drawn so low
// that a few dozen keys cross them. Zero is the product's default.
type thresholds struct {
	counts           counts.Options
	compactionWindow int
	recentBytes      int64
	// spanKeys is the most that a delete ends one by one.
	spanKeys                        int
	evaluationRows, evaluationBytes int
	// depositBytes is the size from which a range's part of a transaction bypasses the sequencer.
	depositBytes int
	// fullLinks makes the nodes take their links for congested (congestion.go).
	fullLinks bool
	// patches has snapshots written as on a nearly full disk.
	patches bool
	// chunkBytes bounds an answer to a remote read.
	chunkBytes uint32
	// feedBytes bounds a node's lists of events for feeds, and feedWindowBytes the events in flight on a stream.
	feedBytes       int64
	feedWindowBytes int
	// feedWindowDelay is how much later than its events arrive a window opens again.
	feedWindowDelay time.Duration
	watch           watch.Limits
	batches         batchLimits
}

// batchLimits bound how much the product does at a time. Zero is its default.
type batchLimits struct {
	expiredLeases int
	// These bound a worker's round, and its syncs in flight.
	roundBytes, roundPasses, roundItems, syncs int
}

// drawBatchLimits is for worlds whose checks expect no rate of the cluster.
func drawBatchLimits(c Case) batchLimits {
	return batchLimits{
		expiredLeases: oneOf(c, "expired leases", 1, 2, 0),
		roundBytes:    oneOf(c, "round bytes", 512, 0, 0),
		roundPasses:   oneOf(c, "round passes", 1, 0, 0),
		roundItems:    oneOf(c, "round items", 4, 0, 0),
		syncs:         oneOf(c, "syncs in flight", 1, 0, 0, 4),
	}
}

func drawThresholds(c Case) *thresholds {
	return &thresholds{
		counts: counts.Options{
			RunKeys: oneOf(c, "run keys", 2, 4, 8, 16, 32), StepKeys: oneOf(c, "step keys", 1, 2, 3),
			PageRuns: oneOf(c, "page runs", 2, 4, 8, 0), ListRoomBytes: oneOf(c, "list room", 100, 400, 0),
			HistoryBytes: oneOf[int64](c, "count history", 1, 1<<10, 0),
			MemoryBytes:  oneOf[int64](c, "count memory", 4<<10, 0),
		},
		compactionWindow: oneOf(c, "compaction window", 7, 30, 0),
		recentBytes:      oneOf[int64](c, "recent bytes", 1, 4<<10, 16<<10, 256<<10),
		spanKeys:         oneOf(c, "span keys", 1, 1, 1, 2, 8),
		evaluationRows:   oneOf(c, "evaluation rows", 16, 64, 0),
		evaluationBytes:  oneOf(c, "evaluation bytes", 256, 0, 0),
		depositBytes:     oneOf(c, "deposit bytes", 1, 1, 20, 30, 0),
		fullLinks:        oneOf(c, "full links", false, false, false, true),
		patches:          oneOf(c, "patches", false, true),
		chunkBytes:       oneOf[uint32](c, "chunk bytes", 50, 200, 4<<10),
		feedBytes:        oneOf[int64](c, "feed bytes", 2<<10, 16<<10, 0),
		feedWindowDelay:  oneOf(c, "feed window delay", 0, 2*tickInterval),
		feedWindowBytes:  oneOf(c, "feed window", 256, 4<<10, 0),
		watch: watch.Limits{
			BufferBytes: oneOf(c, "watch buffer", 4<<10, 16<<10, 0), StreamBytes: oneOf(c, "watch stream", 4<<10, 64<<10),
			QueuedBytes: oneOf(c, "watch queues", 32<<10, 0), SearchedEvents: oneOf(c, "searched events", 1, 8, 0),
			CatchUpRevisions: oneOf(c, "catch-up revisions", 10, 40), CatchUpBytes: oneOf(c, "catch-up bytes", 2<<10, 0),
			ReadBytes: oneOf(c, "history bytes", 8<<10, 0), ReadRows: oneOf(c, "history rows", 64, 0),
		},
	}
}

// tune sets the thresholds of a server. t may be nil.
func (t *thresholds) tune(c *node.CoreConfig) {
	if t == nil {
		return
	}
	c.MVCC.Counts, c.MVCC.CompactionWindow = t.counts, t.compactionWindow
	c.Router.SpanKeys, c.Limits.MaxDeletedKeys = int64(t.spanKeys), t.spanKeys
	c.Limits.MaxEvaluationRows, c.Limits.MaxEvaluationBytes = t.evaluationRows, t.evaluationBytes
	c.Watch.Limits = t.watch
	c.Router.DepositBytes, c.FeedBytes = t.depositBytes, t.feedBytes
	c.Sequencer.Leases.MaxTogether = t.batches.expiredLeases
	c.Store.MaxBatchBytes, c.Store.MaxSyncs = t.batches.roundBytes, t.batches.syncs
	c.Store.MaxPasses, c.Store.MaxItems = t.batches.roundPasses, t.batches.roundItems
}

// slowsFeeds reports whether a stream of feeds carries only a few KiB in two ticks.
func (t *thresholds) slowsFeeds() bool { return t.feedWindow() > 0 && t.feedWindowDelay > 0 }

// feedWindow returns 0 for a stream that never blocks.
func (t *thresholds) feedWindow() int {
	if t == nil {
		return 0
	}
	return t.feedWindowBytes
}

func (t *thresholds) remoteChunkBytes() uint32 {
	if t == nil {
		return 200 // a few rows
	}
	return t.chunkBytes
}
