package simulation

import (
	"errors"
	"fmt"

	"go.uber.org/zap/zapcore"

	"github.com/hawser-kv/hawser/mvcc"
)

// reports is the log of a life of a node, of which the errors count: a node reports one when
// it sees what cannot be, and often knows how to go on, so that clients notice nothing.
type reports struct {
	n    *simNode
	life int
}

// Enabled implements zapcore.LevelEnabler.
func (reports) Enabled(l zapcore.Level) bool { return l >= zapcore.ErrorLevel }

// With implements zapcore.Core.
func (r reports) With([]zapcore.Field) zapcore.Core { return r }

// Check implements zapcore.Core.
func (r reports) Check(e zapcore.Entry, c *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if r.Enabled(e.Level) {
		return c.AddCore(e, r)
	}
	return c
}

// Write implements zapcore.Core. What a node says that crashes is its own affair.
func (r reports) Write(e zapcore.Entry, fields []zapcore.Field) error {
	if r.n.life != r.life || r.n.crashed || r.n.disk.reads.happened.Load() {
		return nil
	}
	if r.n.w.mover.expects(r.n, fields) || r.n.w.diverger.expects(e.Message, fields) || r.n.w.expectsHalt(e.Message) {
		return nil
	}
	said := zapcore.NewMapObjectEncoder()
	for _, f := range fields {
		if err, ok := f.Interface.(error); ok && (errors.Is(err, errCrash) || isReadError(err)) {
			return nil
		}
		f.AddTo(said)
	}
	r.n.w.failed(fmt.Errorf("node %d reports: %s %v", r.n.index, e.Message, said.Fields))
	return nil
}

// Sync implements zapcore.Core.
func (reports) Sync() error { return nil }

// mismatch fails the run unless the world has planted the difference: a repair must not hide a fault.
// It sees every mismatch, whereas the log limits its warnings.
func (r reports) mismatch(m mvcc.Mismatch) {
	n, w := r.n, r.n.w
	if n.life != r.life || n.crashed || w.opt.Plant != NoPlant { // a planted bug tests another checker
		return
	}
	diverged := w.diverger != nil && w.diverger.victim == n && m.Kind == mvcc.MismatchRecent
	if !diverged && !w.damager.explains(n, m) {
		w.failed(fmt.Errorf("derived state differs on node %d: %s of [%q, %q): %s", n.index, m.Kind, m.Start, m.End, m.Detail))
	}
}
