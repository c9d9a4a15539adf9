package tenancy

import (
	"bytes"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file joins the history of a tenant to that of its import's source (R18). The tenant's users see a
// source that was compacted at its last change, and whose next change has the tenant's first own revision.

// MaxCutoverJump is how far a source may raise the cluster's revision without the operator's consent. The bump of
// a later restore or forced promotion allows as much for every 17 minutes of the cluster's age.
const MaxCutoverJump = 100_000_000

// maxCutoverBytes bounds the keys of a cutover, which every server holds for as long as the tenant exists.
const maxCutoverBytes = 4 << 10

// keyOverhead is the most that the encoding adds to a key.
const keyOverhead = 3

// ValidCutover reports whether a tenant has no cutover, or one that a CutoverTracker can have made for its import.
func ValidCutover(t *placementpb.Tenant) bool {
	c := t.Cutover
	return c == nil || 0 < c.First && c.First <= c.Last && c.Last <= t.ImportCeiling && proto.Size(&placementpb.Cutover{Keys: c.Keys}) <= maxCutoverBytes
}

// cutoverOf returns a tenant's cutover. That of an earlier import does not apply while another is open.
func cutoverOf(t *placementpb.Tenant) *placementpb.Cutover {
	if t.GetImport() != nil {
		return nil
	}
	return t.GetCutover()
}

// CutoverOldest returns the revision at which a copy of a tenant with a floor is compacted. While the floor is the created
// revision, that is the first one from which a watcher of the source continues. t may be nil.
func CutoverOldest(t *placementpb.Tenant, floor int64) int64 {
	switch c := cutoverOf(t); {
	case c == nil || floor != t.Created:
		return floor
	case c.HasKeys:
		return c.First
	default:
		return c.First + 1
	}
}

// CutoverRead returns the cluster's revision for one at which a tenant reads. t may be nil.
func CutoverRead(t *placementpb.Tenant, revision int64) int64 {
	if c := cutoverOf(t); c != nil && c.First <= revision && revision <= max(c.Last, CutoverOldest(t, t.Created)) {
		return t.Created
	}
	return revision
}

// CutoverWatch reports whether a watcher from a revision of the source continues with the tenant's own events. If so, it
// must first get an event for each of keys, in the state with which the tenant opened. t may be nil.
func CutoverWatch(t *placementpb.Tenant, start int64) (keys [][]byte, continues bool) {
	c := cutoverOf(t)
	switch {
	case c == nil || start < c.First || start > c.Last+1:
		return nil, false
	case start == c.First:
		return c.Keys, c.HasKeys
	}
	return nil, true
}

// CutoverTracker finds a source's last change. The zero value has seen none.
type CutoverTracker struct {
	revision int64
	keys     [][]byte
	bytes    int
}

// Note takes every change from some revision on, in order.
func (t *CutoverTracker) Note(revision int64, key []byte) {
	if revision != t.revision {
		*t = CutoverTracker{revision: revision, keys: t.keys[:0]}
	}
	if t.bytes += len(key) + keyOverhead; t.bytes <= maxCutoverBytes {
		t.keys = append(t.keys, bytes.Clone(key))
	}
}

// Cutover returns that of a source whose last revision is last. Note has taken all changes after the revision from.
// Those of from itself count only if complete is set.
func (t *CutoverTracker) Cutover(from, last int64, complete bool) *placementpb.Cutover {
	c := &placementpb.Cutover{First: min(max(t.revision, from), last), Last: last}
	if c.HasKeys = c.First > from || complete; c.HasKeys && t.revision == c.First {
		if c.HasKeys = t.bytes <= maxCutoverBytes; c.HasKeys {
			c.Keys = append(c.Keys, t.keys...)
		}
	}
	return c
}

// Continue is Cutover for a source that had the cutover earlier, which may be nil. If that has ended at from, and
// nothing has changed since, its last change remains the source's.
func (t *CutoverTracker) Continue(earlier *placementpb.Cutover, from, last int64, complete bool) *placementpb.Cutover {
	if earlier.GetLast() != from || earlier.GetFirst() >= from || t.revision >= from {
		return t.Cutover(from, last, complete)
	}
	c := proto.CloneOf(earlier)
	c.Last = last
	return c
}

// CutoverTarget returns a tenant as the transactions of its open import need it.
func CutoverTarget(t *placementpb.Tenant) importmark.Target {
	return importmark.Target{
		Attempt: t.GetImport().GetAttempt(), Prefix: t.Prefix, Leases: LeaseMappingOf(t), Ceiling: t.ImportCeiling, SourceRevisions: t.SourceRevisions,
	}
}
