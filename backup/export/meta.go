package export

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/dangling"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Auth reads users and roles, on a node or a standalone proxy.
type Auth struct {
	Copy *auth.Copy
	// Change sends a change to the sequencer. A nil one only asks for the auth revision.
	Change func(ctx context.Context, user string, change *placementpb.AuthChange) (*placementpb.AuthResult, error)
}

// current returns a state that has every change acknowledged before the call.
func (a Auth) current(ctx context.Context) (*auth.State, error) {
	newest, err := a.Change(ctx, "", nil)
	if err != nil {
		return nil, err
	}
	for {
		v := a.Copy.View()
		if v.Revision() > newest.AuthRevision || v.Revision() == newest.AuthRevision && (v.Enabled() || !newest.Enabled) {
			return v.State, nil
		}
		if !background.WaitFor(ctx, a.Copy.Changed(v)) {
			return nil, ctx.Err()
		}
	}
}

// Configured reads the configuration of a cluster. All but Pinned return the server's copies.
type Configured struct {
	Members func() *placementpb.NodeList
	Policy  func() *placementpb.Policy
	// Ranges are in key order. Pinned asks the sequencer which of them have a pinned start.
	Ranges func() []*rangepb.RangeDescriptor
	Pinned func(context.Context) ([]uint64, error)
}

// Snapshot returns users, roles and the configuration, with every change acknowledged before the
// call: the cuts that show those precede the sequencer's answer.
func (a Auth) Snapshot(ctx context.Context, c Configured) (*placementpb.AuthSnapshot, error) {
	pinned, err := c.Pinned(ctx)
	if err != nil {
		return nil, err
	}
	state, err := a.current(ctx)
	if err != nil {
		return nil, err
	}
	// The copies are read one after the other, so a limit may be of a user that the state lacks.
	policy := c.Policy()
	limits := slices.DeleteFunc(slices.Clone(policy.GetLimits()), func(l *placementpb.UserLimit) bool { return state.User(l.User) == nil })
	all := state.Snapshot()
	all.Configuration = backup.NewConfiguration(c.Members(), &placementpb.Policy{Quotas: policy.GetQuotas(), Limits: limits}, backup.ManualBoundaries(c.Ranges(), pinned))
	return all, nil
}

// leaseReaders is the number of lease queries that a save has in flight.
const leaseReaders = 64

// Leases reads the cluster's leases.
type Leases struct {
	// Listed returns their IDs, and the tenants that they record.
	Listed func(context.Context) (*placementpb.LeaseListed, error)
	// TTL returns the granted TTL of a lease, or mvcc.ErrLeaseNotFound.
	TTL func(ctx context.Context, id int64) (int64, error)
}

// takeCensus must precede the pin of the keys.
func (s *Saver) takeCensus(ctx context.Context) (dangling.Census, error) {
	now, err := s.Auth.Change(ctx, "", nil) // Its answer has the keyspace's revision.
	if err != nil {
		return dangling.Census{}, err
	}
	listed, err := s.Leases.Listed(ctx)
	if err != nil {
		return dangling.Census{}, err
	}
	return dangling.NewCensus(now.Revision, listed.Leases), nil
}

// read returns the granted TTL of each lease whose tenant is wanted, and the tenants that leases record.
func (l Leases) read(ctx context.Context, wanted func(tenant uint64) bool) (map[int64]int64, tenancy.LeaseRecords, error) {
	listed, err := l.Listed(ctx)
	if err != nil {
		return nil, nil, err
	}
	ids := tenancy.SelectLeases(listed, wanted)
	ttls := make([]int64, len(ids))
	readers, reading := errgroup.WithContext(ctx)
	readers.SetLimit(leaseReaders)
	for i := 0; i < len(ids) && reading.Err() == nil; i++ {
		readers.Go(func() (err error) {
			if ttls[i], err = l.TTL(reading, ids[i]); errors.Is(err, mvcc.ErrLeaseNotFound) {
				return nil
			}
			return err
		})
	}
	err = readers.Wait()
	leases := make(map[int64]int64, len(ids))
	for i, id := range ids {
		if ttls[i] > 0 {
			leases[id] = ttls[i]
		}
	}
	return leases, tenancy.LeaseOwnersFromColumn(listed.Leases, listed.Tenants), cmp.Or(context.Cause(ctx), err)
}
