package export

import (
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/engine"
)

// PinFunc pins the versions of local replicas.
type PinFunc = func(rev, compacted int64, pieces []rangepb.Piece) (mvcc.PinnedVersions, error)

// ForScan returns a pin whose reads do not fill the engine's block cache.
func ForScan(e *engine.Engine, pin PinFunc) PinFunc {
	return func(rev, compacted int64, pieces []rangepb.Piece) (mvcc.PinnedVersions, error) {
		pinned, err := pin(rev, compacted, pieces)
		if err != nil {
			return nil, err
		}
		return scanningPin{pinned, e.BeginScan()}, nil
	}
}

type scanningPin struct {
	mvcc.PinnedVersions
	endScan func()
}

func (p scanningPin) Close() error {
	defer p.endScan()
	return p.PinnedVersions.Close()
}
