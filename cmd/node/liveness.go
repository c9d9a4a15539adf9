package node

import (
	"errors"

	"github.com/cockroachdb/pebble/v2"
)

// readLocally checks that this node's engine answers a read. It needs no replica and no
// other node.
func (c *Core) readLocally() error {
	if err := c.Err(); err != nil {
		return err
	}
	_, closer, err := c.DB.Get(foundingKey)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	return closer.Close()
}
