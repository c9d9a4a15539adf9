package node

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/process/starts"
	"github.com/hawser-kv/hawser/range/keys"
)

// sessionKey holds the last session number that the node may have used.
var sessionKey = keys.Node("session")

// nextSession takes the node's next block of session numbers: a session is
// never used twice, over restarts too (R3).
func (c *Core) nextSession() (uint64, error) {
	var last uint64
	v, closer, err := c.DB.Get(sessionKey)
	switch {
	case err == nil:
		if len(v) == 8 {
			last = binary.BigEndian.Uint64(v)
		}
		size := len(v)
		if err := closer.Close(); err != nil {
			return 0, err
		}
		if size != 8 {
			return 0, fmt.Errorf("%w: %d bytes", pebble.ErrCorruption, size)
		}
	case !errors.Is(err, pebble.ErrNotFound):
		return 0, err
	}
	next := last + starts.Sessions
	if err := c.DB.Set(sessionKey, binary.BigEndian.AppendUint64(nil, next), pebble.Sync); err != nil {
		return 0, err
	}
	return last + 1, nil
}

// endOlderCopy ends a node whose session numbers, from first on, the sequencer has seen before. It
// gives the block back, or a few restarts would take the node past them.
func endOlderCopy(c *Core, first uint64) {
	err := c.engine.Fault.Write(func() error { return c.DB.Set(sessionKey, binary.BigEndian.AppendUint64(nil, first-1), pebble.Sync) })
	c.Members.Exclude(errors.Join(olderCopyError(c.engine.Dir(), errSessionReused), err))
}
