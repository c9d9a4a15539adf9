// Package export gathers the state of a running cluster for snapshots and backups. That work ends with its request, so
// it uses goroutines and the system clock directly.
package export

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity/shortage"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/integrity"
)

// The ways that need no scratch space on a member, for root and for a tenant's user.
const (
	otherWays       = "'hawser snapshot save' builds the file where it stores it, and 'hawser backup create' needs no space on a member either"
	otherTenantWays = "'hawser backup create' needs no space on a member"
)

// saveAttempts bounds how often a save starts over because a node that sent data failed.
const saveAttempts = 3

// Saver builds etcd snapshots of the cluster. Saves take turns, so that memory stays bounded. All fields are required.
type Saver struct {
	Engine *engine.Engine
	// Scratch is where snapshots are built.
	Scratch scratch.Space
	// Pin returns a source without auth and leases. It has all versions that are not compacted, at the current revision.
	Pin func(context.Context) (*backup.Source, error)
	// SourceLost is the error of pinned versions whose node has failed.
	SourceLost error
	Auth       Auth
	Leases     Leases
	// ContactLost returns a context that ends when the sequencer no longer answers.
	ContactLost func() context.Context
	// Ranges returns all ranges, or none before the first cut.
	Ranges func() []*rangepb.RangeDescriptor
	// Unreachable reports whether another node is known not to answer.
	Unreachable     func(nodeID uint64) bool
	ElectionTimeout time.Duration
	Logger          *zap.Logger
	// AllowExposedKeys accepts snapshots whose users might read keys that they never had access to.
	AllowExposedKeys bool

	// busy is held while a snapshot is being built.
	busy background.Lock
}

// Save builds a snapshot of the cluster's current state. If there is no quorum and allowLocal is
// set, it saves what a recovery from this node alone would keep. It refuses the risks that the caller
// has not accepted (WithConsent), and calls pause between steps.
func (s *Saver) Save(ctx context.Context, allowLocal bool, pause func()) (*etcdfile.Database, error) {
	return s.save(ctx, pause, otherWays, func(ctx context.Context) (*backup.Source, error) {
		source, err := s.openCurrent(ctx)
		if errors.Is(err, errNoQuorum) && allowLocal {
			return s.openLocal(ctx)
		}
		return source, err
	})
}

// save waits for its turn and builds a snapshot of what open returns, again if a node that sent data fails. If the
// node lacks the space, the error ends with advice.
func (s *Saver) save(ctx context.Context, pause func(), advice string, open func(context.Context) (*backup.Source, error)) (*etcdfile.Database, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	release, err := s.busy.TakeContext(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	for attempt := 1; ; attempt++ {
		source, err := open(ctx)
		if err != nil {
			return nil, err
		}
		file, err := backup.Save(ctx, source, s.Scratch, pause)
		switch {
		case err == nil:
			return file, nil
		case errors.Is(err, scratch.ErrNoSpace), shortage.Is(err):
			return nil, status.Errorf(codes.ResourceExhausted, "hawser: cannot build the snapshot: %v; %s", err, advice)
		case !errors.Is(err, s.SourceLost) || attempt == saveAttempts:
			return nil, integrity.ClientError(err)
		}
	}
}
