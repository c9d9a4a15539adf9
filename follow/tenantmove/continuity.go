package tenantmove

import (
	"fmt"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/importmark"
)

// continuity checks that a snapshot can have followed the copy. Otherwise a load would replace what may be the only
// copy of the source's keys. Each key of the copy is in its state at the checkpoint, or in a later one.
type continuity struct {
	// copy is nil if the tenant has no checkpoint, and so nothing to lose.
	copy *tenancy.Listing
	// copied is the checkpoint's revision at the source, and compacted is the snapshot's.
	copied, compacted int64
}

// next takes the newest version of the snapshot's next key.
func (c *continuity) next(newest importmark.Change) error {
	if c.copy == nil {
		return nil
	}
	have, err := c.copy.Seek(newest.Key, c.absent)
	switch {
	case err != nil:
		return err
	case newest.Version == 0:
		if have != nil && newest.ModRevision <= c.copied {
			return c.differs(newest.Key, "exists here but not at the source")
		}
	case newest.CreateRevision > c.copied:
	case have == nil:
		if newest.Lease == 0 { // An interrupted load may have revoked a lease to change its TTL.
			return c.differs(newest.Key, "exists at the source but not here")
		}
	case have.CreateRevision != newest.CreateRevision, !c.follows(have, newest):
		return c.differs(newest.Key, "has another value, version or lease at the source")
	}
	return nil
}

// follows reports whether a key can have gone from the copy's version to the snapshot's. A revision puts it at most once.
func (c *continuity) follows(have *mvccpb.KeyValue, newest importmark.Change) bool {
	if newest.ModRevision <= c.copied || newest.Version <= have.Version {
		return tenancy.SameKeyValue(have, newest)
	}
	return newest.Version-have.Version <= newest.ModRevision-c.copied
}

// finish follows the last key.
func (c *continuity) finish() error {
	_, err := c.copy.Seek(nil, c.absent)
	return err
}

// absent takes a key of which the snapshot has no version. Only a compaction removes a deletion.
func (c *continuity) absent(have *mvccpb.KeyValue) error {
	if c.compacted <= c.copied {
		return c.differs(have.Key, "exists here but not at the source")
	}
	return nil
}

func (c *continuity) differs(key []byte, how string) error {
	return fmt.Errorf("%w: at revision %d, the key %.100q %s, so the source was restored or replaced", ingest.ErrDiverged, c.copied, key, how)
}
