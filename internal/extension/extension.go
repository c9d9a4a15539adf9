// Package extension names the methods that came after their interface was released, which therefore cannot have them.
// A component looks for them with a type assertion, and does without if an outside program's value has none. Hawser's own
// values must have them all, and the compiler checks that where they are wired: see cmd/node/extensions.go.
//
// A type parameter stands for a type of the component, which this package cannot import.
package extension

import (
	"context"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Extensions for packages router and proxy/remote.
type (
	// UserLeases is a way to the sequencer that can say whose lease it asks for.
	UserLeases interface {
		GrantTenantLease(user string, tenant uint64, lease, ttl int64, done func(*placementpb.LeaseAnswer, error)) (withdraw func())
	}
	// TenantCompactions is a way to the sequencer that can name a tenant or floors.
	TenantCompactions interface {
		CompactTenants(r *placementpb.CompactRequest, done func(*placementpb.CompactResult, error)) (withdraw func())
	}
	// Advancer is a Frontier that may be far behind the replicas on other nodes.
	Advancer interface {
		// Advance returns rev, or a later revision at which those replicas can serve the pieces. It then
		// sets what each remote piece must have resolved. It may block.
		Advance(rev int64, pieces []rangepb.Piece) (int64, error)
	}
	// Prefetcher is a view some of whose keys are elsewhere: it asks for those of the spans
	// beforehand that it will be read for one by one.
	Prefetcher interface {
		Prefetch(spans []mvcc.Access)
		// PrefetchHeads is Prefetch for a reader that looks at no value.
		PrefetchHeads(spans []mvcc.Access)
	}
	// FetchPacer is a mvcc.Pacer that also limits the chunks in flight. See admission.Scanner.
	FetchPacer interface {
		Fetch() func(ctx context.Context, read func() (bytes int)) error
		Omitted(rows, bytes int64)
	}
	// OverloadPacer is a Pacer that knows whether its admission is rejecting requests.
	OverloadPacer interface{ Overloaded() bool }
)

// Extensions for the components that store data.
type (
	// Spanner is a Node that knows the keys of its replicas.
	Spanner interface {
		// Span returns the keys of a local replica, if there is one.
		Span(rangeID uint64) (rangepb.Span, bool)
	}
	// VersionPinner is implemented by Ranges that can serve backups.
	VersionPinner interface {
		PinVersions(rev, compacted int64, pieces []rangepb.Piece) (mvcc.PinnedVersions, error)
	}
	// LoadedHeap is a Heap whose garbage collector follows the load while the node is not idle.
	LoadedHeap interface {
		// SetLoad takes the bytes that are allocated per second.
		SetLoad(uint64)
	}
	// ExciseGuard is an ExciseChecker that also guards the reads of the excise, as *engine.Engine does.
	ExciseGuard[Span any] interface {
		GuardExcise(span Span, excise func() error) error
	}
)
