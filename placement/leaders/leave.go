package leaders

import (
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
)

// Leave transfers what others would wait for if this node stopped. The sequencer goes first,
// because all ranges must learn its new node, and then the ranges that this node leads. Leave
// returns true when no other node takes more, and false if the task stops before.
func (b *Balancer) Leave(t *background.Task) bool {
	err := background.AwaitErr(t, background.Forever, func(done func(error)) func() {
		b.TransferSequencer(0, done)
		return nil
	})
	if err != nil && !t.Stopped() {
		b.Logger.Warn("stopping without transferring the sequencer", zap.Error(err))
	}
	if kept := b.Local.Leave(t); kept > 0 && !t.Stopped() {
		b.Logger.Warn("stopping without transferring leadership of some ranges", zap.Int("ranges", kept))
	}
	return !t.Stopped()
}
