package node

import (
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// stallTimeouts is the number of election timeouts without progress after which watches count
// as stalled. etcd waits as long for a leader (etcd/X1).
const stallTimeouts = 3

// stalled returns the spans, in key order, whose watches this node cannot advance, and why.
func (c *Core) stalled() ([]rangepb.Span, error) {
	ticks := stallTimeouts * c.cfg.ElectionTicks
	if c.Meta.contact.quietTicks() >= ticks {
		return []rangepb.Span{{}}, errors.New("watches are stalled: the sequencer does not answer this node")
	}
	spans := c.Frontier.Stalled(ticks)
	if len(spans) == 0 {
		return nil, nil
	}
	return spans, fmt.Errorf("watches are stalled: %d ranges do not deliver their writes to this node, the first starts at %.64q",
		len(spans), spans[0].Start)
}

// watchProgress probes the sequencer and ends the require-leader streams that are stalled, so
// that their clients move to another node. A node without peers does neither.
func (n *Node) watchProgress() {
	c := n.core
	t := time.NewTicker(n.cfg.HeartbeatInterval)
	defer t.Stop()
	var stall episode
	for ticks := 1; ; ticks++ {
		select {
		case <-n.stopping:
			return
		case <-t.C:
		}
		if n.alone() {
			c.Meta.contact.heard()
			continue
		}
		c.Meta.contact.tick(c.cfg.ElectionTicks, c.probeSequencer)
		if ticks%max(c.cfg.ElectionTicks/2, 1) != 0 {
			continue
		}
		spans, err := c.stalled()
		if stall.begins(err) {
			n.log.Warn("ending stalled watch streams that require a leader: check the other members and the links to them", zap.Error(err))
		}
		if err != nil {
			c.Watch.EndStalled(spans)
		}
	}
}
