package membership

import (
	"fmt"
	"io"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/placement/meta"
)

// incarnationFormat is the version of the row with the name of the data directory.
const incarnationFormat = 1

// incarnationRows says how it is sealed.
var incarnationRows = durable.Rows{Format: incarnationFormat, BigEndian: true}

// incarnationKey is where it is.
var incarnationKey = durable.NodeKey("incarnation")

// OpenIncarnation returns the name of the data directory, or gives it one, durably, before
// anybody hears of the node. The name is random and never changes, so a node that has lost its
// disk differs from the one that it was: see placementpb.Node.
func OpenIncarnation(db *pebble.DB, random io.Reader) ([]byte, error) {
	name := make([]byte, meta.IncarnationBytes)
	found, err := meta.ReadNodeRow(db, incarnationRows, "row of the incarnation", incarnationKey, func(payload []byte) error {
		if len(payload) != len(name) {
			return fmt.Errorf("%d bytes", len(payload))
		}
		copy(name, payload)
		return nil
	})
	if found || err != nil {
		return name, err
	}
	if _, err := io.ReadFull(random, name); err != nil {
		return nil, fmt.Errorf("no random name for the data directory: %w", err)
	}
	return name, db.Set(incarnationKey, incarnationRows.Seal(append(incarnationRows.Begin(nil), name...), 0, incarnationKey), pebble.Sync)
}
