package leaders

import (
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/background"
)

// Leave transfers what others would wait for if this node stopped. The sequencer goes first,
// because all ranges must learn its new node, and then the ranges that this node leads. Leave
// returns true when no other node takes more, and false if the task stops before.
func (b *Balancer) Leave(t *background.Task) bool {
	err := background.AwaitErr(t, background.Forever, func(done func(error)) func() {
		b.cfg.TransferSequencer(done)
		return nil
	})
	if err != nil && !t.Stopped() {
		b.cfg.Logger.Warn("stopping without transferring the sequencer", zap.Error(err))
	}
	kept, err := background.Await(t, background.Forever, func(done func(int, error)) func() {
		return b.cfg.Local.Leave(func(kept int) { done(kept, nil) })
	})
	if kept > 0 {
		b.cfg.Logger.Warn("stopping without transferring leadership of some ranges", zap.Int("ranges", kept))
	}
	return err == nil && !t.Stopped()
}
