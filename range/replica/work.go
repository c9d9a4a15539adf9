package replica

import "github.com/hawser-kv/hawser/mvcc"

// Worker is told what keeps a replica's worker from its ticks, so that no request causes an
// election. *store.Store implements it.
type Worker interface {
	// Progress reports work of so many bytes while it is done.
	Progress(rangeID uint64, bytes int64)
	// ExpectEntry announces effects of that weight, before they are copied.
	ExpectEntry(bytes int)
	// SlackTicks is that of raftgroup.Config.
	SlackTicks() int
	// Crowded reports whether a group's worker has too many others for a heartbeat of each in every tick.
	Crowded(group uint64) bool
}

const (
	// maxTurnBytes is the work after which a leader evaluates no more in its turn. Requests without
	// effects meet no other limit.
	maxTurnBytes = 8 << 20
	// rowBytes and countBytes are the work of stepping over a key and of counting an interval.
	rowBytes   = 512
	countBytes = 64 << 10
	// maxCounts is how many intervals one write may count on the worker.
	maxCounts = 128
	// quickDecodeBytes of effects are decoded in milliseconds, whatever they hold.
	quickDecodeBytes = 128 << 10
)

// work reports to a Worker.
type work struct {
	worker  Worker
	rangeID uint64
	// done is the sum of all progress.
	done int64
}

func (w *work) progress(bytes int64) {
	w.done += bytes
	w.worker.Progress(w.rangeID, bytes)
}

// expect reports effects that are about to be encoded or applied.
func (w *work) expect(weight int64) {
	w.progress(weight)
	w.worker.ExpectEntry(int(weight))
}

// spent reports what an evaluation has taken of its budget.
func (w *work) spent(before, after *mvcc.Budget) {
	w.progress((before.Rows-after.Rows)*rowBytes + before.Bytes - after.Bytes + (before.Counts-max(after.Counts, 0))*countBytes)
}

// decode is mvcc.DecodeEffects for effects that are staged or applied next.
func (w *work) decode(encoded []byte) ([]mvcc.Effect, error) {
	if len(encoded) > quickDecodeBytes {
		w.expect(mvcc.EncodedWeight(encoded))
		return mvcc.DecodeEffects(encoded)
	}
	effects, err := mvcc.DecodeEffects(encoded)
	w.progress(mvcc.EffectsWeight(effects))
	return effects, err
}
