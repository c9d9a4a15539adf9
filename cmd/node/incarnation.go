package node

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/durable"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/range/keys"
	"github.com/hawser-kv/hawser/range/raftlog"
)

// incarnationFormat is the version of the row with the name of the data directory.
const incarnationFormat = 1

// incarnationRows says how it is sealed.
var incarnationRows = durable.Rows{Format: incarnationFormat, BigEndian: true}

// incarnationKey is where it is.
var incarnationKey = keys.Node("incarnation")

// Incarnation names the data directory. It is random and never changes, so a node whose
// disk was lost is told from the one that it was: see placementpb.Node.
func (c *Core) Incarnation() []byte { return slices.Clone(c.incarnation) }

// KnowsOther says that this node knows another one with a different data directory. That
// one must then take part in nothing.
func (c *Core) KnowsOther(node uint64, incarnation []byte) bool {
	// What is on record here may be newer than the last cut, or older.
	return c.Placement.Nodes().IsOther(node, incarnation) || meta.Nodes(c.Members.Known()).IsOther(node, incarnation)
}

// openIncarnation returns the name of the data directory, or gives it one, durably, before
// anybody hears of the node.
func openIncarnation(db *pebble.DB, random io.Reader) ([]byte, error) {
	row, closer, err := db.Get(incarnationKey)
	if err == nil {
		name, err := incarnationRows.Open("row of the incarnation", incarnationKey, row)
		if err == nil && len(name) != meta.IncarnationBytes {
			err = fmt.Errorf("%d bytes", len(name))
		}
		name = slices.Clone(name)
		if err = errors.Join(err, closer.Close()); err != nil && !durable.IsNewer(err) {
			err = fmt.Errorf("%w: %w", raftlog.ErrCorrupt, err)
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
	return name, db.Set(incarnationKey, sealIncarnation(name), pebble.Sync)
}

func sealIncarnation(name []byte) []byte {
	return incarnationRows.Seal(append(incarnationRows.Begin(nil), name...), 0, incarnationKey)
}
