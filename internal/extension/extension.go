// Package extension names the methods that came after their interface was released, which therefore cannot have them.
// A component looks for them with a type assertion, and does without if an outside program's value has none. Hawser's own
// values must have them all, and the compiler checks that where they are wired: see cmd/node/extensions.go.
//
// A type parameter stands for a type of the component, which this package cannot import.
package extension

import (
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Extensions for the components that store data.
type (
	// VersionPinner is implemented by Ranges that can serve backups.
	VersionPinner interface {
		PinVersions(rev, compacted int64, pieces []rangepb.Piece) (mvcc.PinnedVersions, error)
	}
	// ExciseGuard is an ExciseChecker that also guards the reads of the excise, as *engine.Engine does.
	ExciseGuard[Span any] interface {
		GuardExcise(span Span, excise func() error) error
	}
)
