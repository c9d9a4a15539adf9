package membership

import (
	"errors"
	"fmt"
	"io"
	"slices"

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
	row, closer, err := db.Get(incarnationKey)
	if err == nil {
		name, err := incarnationRows.Open("row of the incarnation", incarnationKey, row)
		if err == nil && len(name) != meta.IncarnationBytes {
			err = fmt.Errorf("%d bytes", len(name))
		}
		name = slices.Clone(name)
		if err = errors.Join(err, closer.Close()); err != nil && !durable.IsNewer(err) {
			err = &meta.CorruptError{What: "the stored row", Reason: err.Error()}
		}
		return name, err
	}
	if !errors.Is(err, pebble.ErrNotFound) {
		return nil, err
	}
	name := make([]byte, meta.IncarnationBytes)
	if _, err := io.ReadFull(random, name); err != nil {
		return nil, fmt.Errorf("no random name for the data directory: %w", err)
	}
	return name, db.Set(incarnationKey, incarnationRows.Seal(append(incarnationRows.Begin(nil), name...), 0, incarnationKey), pebble.Sync)
}
