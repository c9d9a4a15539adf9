// Package migrate has the one-time steps that bring a data directory of an old cluster version to
// placementpb.MinVersion. The sequencer then raises the cluster's own version before it serves.
//
// Readers of old formats are not here. They stay beside the current ones, because a log can replay
// an old entry at any time. The package knows no network.
package migrate

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/mvcc/counts"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Directory is an open data directory: *engine.Engine.
type Directory interface {
	ClusterVersion() uint32
	RaiseClusterVersion(version uint32) error
}

// steps run in this order. A crash repeats them all until the last is durable, so each must be safe to
// repeat, and only the last may keep an earlier release from opening the directory.
var steps = []struct {
	name string
	// below is the first cluster version whose directories do not need the step.
	below placementpb.Version
	run   func(Directory, *pebble.DB) error
}{
	// Releases up to 0.5.0 ignore today's key counts, so after a rollback those are stale. The store
	// counts all keys when it opens without them.
	{"discard the key counts", 5, func(_ Directory, db *pebble.DB) error { return counts.Discard(db) }},
	{"raise the format", placementpb.MinVersion, func(dir Directory, _ *pebble.DB) error {
		return dir.RaiseClusterVersion(uint32(placementpb.MinVersion))
	}},
}

// Needed reports whether a data directory of a cluster version must be migrated.
func Needed(stored uint32) bool { return placementpb.Version(stored) < placementpb.MinVersion }

// Run migrates a data directory, if it needs that. Nothing else may have used its engine, db, yet.
func Run(dir Directory, db *pebble.DB, log *zap.Logger) error {
	from := dir.ClusterVersion()
	if !Needed(from) {
		return nil
	}
	for _, step := range steps {
		if placementpb.Version(from) >= step.below {
			continue
		}
		if err := step.run(dir, db); err != nil {
			return fmt.Errorf("migrate the data of cluster version %d: %s: %w", from, step.name, err)
		}
	}
	log.Info("migrated the data directory; releases before 0.8.0 can no longer open it",
		zap.Uint32("from-version", from), zap.Uint32("to-version", dir.ClusterVersion()))
	return nil
}
