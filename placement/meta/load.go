package meta

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/pebblerow"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Load reads the state from the engine; a new engine gives the state before
// Bootstrap. Damaged rows, and rows that contradict each other, are a
// *CorruptError; rows of a newer version a *durable.NewerFormatError.
func Load(r pebble.Reader) (*State, error) {
	upper := slices.Clone(rowPrefix)
	upper[len(upper)-1]++
	l, empty := loader{New(), &placementpb.AuthSnapshot{}}, true
	err := pebblerow.Visit(r, rowPrefix, upper, func(key, value []byte) error {
		empty = false
		return l.take(row{key, value})
	})
	if err == nil && !empty {
		err = l.finish()
	}
	if err != nil {
		return nil, err
	}
	return l.State, nil
}

var rowPrefix = durable.GroupKey(durable.MetaGroupID, durable.KindState)

// loader builds a state from its rows.
type loader struct {
	*State
	users *placementpb.AuthSnapshot
}

// row is a stored row whose key begins with rowPrefix.
type row struct{ key, value []byte }

// take adds a row to the state.
func (l loader) take(r row) error {
	if len(r.key) == len(rowPrefix) {
		return corruptRow(r.key, "no kind")
	}
	switch r.key[len(rowPrefix)] {
	case headerRow:
		return decode(r, 0, l.loadHeader)
	case rangeRow:
		return decode(r, 1, func(m *placementpb.MetaRange) error {
			return cmp.Or(r.has(m.Desc.GetRangeId()), l.loadRange(m))
		})
	case decidedRow:
		return decode(r, 2, func(m *placementpb.Decided) error {
			of := l.loading(m.RangeId)
			of.Decided = append(of.Decided, m)
			return r.has(m.RangeId, m.MetaIndex)
		})
	case formerEndRow:
		return decode(r, 2, func(m *placementpb.MetaFormerEnd) error {
			of := l.loading(m.RangeId)
			of.Ends = append(of.Ends, FormerEnd{m.Epoch, m.End})
			return r.has(m.RangeId, m.Epoch)
		})
	case formerRangeRow:
		return decode(r, 1, func(m *rangepb.RangeDescriptor) error {
			return cmp.Or(r.has(m.RangeId), l.loadFormerRange(m))
		})
	case leaseRow:
		return decode(r, 1, func(m *placementpb.MetaLease) error { return cmp.Or(r.has(uint64(m.Lease)), l.loadLease(m)) })
	case leasePairRow:
		return decode(r, 2, func(m *placementpb.MetaLeasePair) error {
			return cmp.Or(r.has(uint64(m.Lease), m.RangeId), l.loadPair(m))
		})
	case authRow:
		return decodeInto(r, &l.users.Header)
	case roleRow:
		return decodeOnto(r, 1, &l.users.Roles, func(m *placementpb.AuthRole) error { return r.has(m.Id) })
	case permissionRow:
		return decodeOnto(r, 2, &l.users.Permissions, func(m *placementpb.AuthPermission) error { return r.has(m.RoleId, m.Id) })
	case userRow:
		return decodeOnto(r, 1, &l.users.Users, func(m *placementpb.AuthUser) error { return r.has(m.Id) })
	case tenantRow:
		return decodeOnto(r, 1, &l.users.Tenants, func(m *placementpb.Tenant) error { return r.has(m.Id) })
	case moveRow:
		return decode(r, 1, func(m *placementpb.FollowState) error { l.Moves[m.Tenant] = m; return r.has(m.Tenant) })
	case floorRow:
		return decode(r, 1, func(m *placementpb.Floor) error { l.floors[m.Tenant] = m.Revision; return r.has(m.Tenant) })
	case formerFloorRow:
		return decode(r, 2, func(m *placementpb.Floor) error {
			return cmp.Or(r.has(uint64(m.Revision), m.Tenant), l.loadFormerFloor(m))
		})
	case proxyRow:
		return decode(r, 1, func(m *placementpb.Proxy) error { l.Proxies = append(l.Proxies, m); return r.has(m.Id) })
	case quotaRow:
		return decode(r, 2, func(m *placementpb.PrefixQuota) error { l.policy.Quotas = append(l.policy.Quotas, m); return nil })
	case limitRow:
		return decode(r, 2, func(m *placementpb.UserLimit) error { l.policy.Limits = append(l.policy.Limits, m); return nil })
	case alarmRow:
		return decode(r, 2, func(m *placementpb.Alarm) error {
			return cmp.Or(r.has(uint64(uint32(m.Kind)), m.MemberId), l.loadAlarm(m))
		})
	case nodeRow:
		return decodeOnto(r, 1, &l.members.Nodes, func(m *placementpb.Node) error { return r.has(m.NodeId) })
	case timeRow:
		return decode(r, 1, func(m *placementpb.RevisionTimes) error { return l.loadMark(r, m) })
	case versionRow:
		return decode(r, 0, func(m *placementpb.ClusterVersion) error { l.version = m; return checkVersion(m) })
	case fastRow:
		return decode(r, 0, func(m *placementpb.FastRanges) error { l.fast = m; return checkFastRanges(m) })
	case membershipRow:
		return decodeInto(r, &l.members.Header)
	case followRow:
		return decodeInto(r, &l.follow)
	case backupRow:
		return decodeInto(r, &l.backup)
	case holdsRow:
		return decodeInto(r, &l.Holds)
	case recoveriesRow:
		return decodeInto(r, &l.Recoveries)
	case timelineRow:
		return decodeInto(r, &l.Timeline)
	}
	return corruptRow(r.key, unknownRow)
}

const unknownRow = "unknown kind of row"

type message[T any] interface {
	*T
	proto.Message
}

// decode passes on the message of a row whose key must have so many ids. An error of use means that the row
// is damaged, or of a newer format.
func decode[T any, M message[T]](r row, ids int, use func(M) error) error {
	if len(r.key) != len(rowPrefix)+1+8*ids {
		return corruptRow(r.key, unknownRow)
	}
	m := M(new(T))
	if err := decodeRow(r.key, r.value, m); err != nil {
		return err
	}
	err := use(m)
	if err != nil && !durable.IsNewer(err) {
		return corruptRow(r.key, err.Error())
	}
	return err
}

// decodeInto stores the message of a row without ids.
func decodeInto[T any, M message[T]](r row, into *M) error {
	return decode(r, 0, func(m M) error { *into = m; return nil })
}

// decodeOnto is decode that also appends the message to a list.
func decodeOnto[T any, M message[T]](r row, ids int, list *[]M, check func(M) error) error {
	return decode(r, ids, func(m M) error { *list = append(*list, m); return check(m) })
}

// has returns an error unless the row's key has the ids that its message names.
func (r row) has(ids ...uint64) error {
	if !bytes.Equal(r.key, rowKey(r.key[len(rowPrefix)], ids...)) {
		return fmt.Errorf("its message is that of %x", ids)
	}
	return nil
}

// finish completes a state that has all its rows, and verifies what every applied state keeps.
func (l loader) finish() (err error) {
	if l.ClusterID == 0 {
		return corruptState("rows without a header")
	}
	if l.Bound < FirstRevision || l.Compacted > l.Bound {
		return corruptState("bound %d, compacted %d", l.Bound, l.Compacted)
	}
	if l.auth, err = auth.FromSnapshot(l.users); err != nil {
		return corruptState("authentication: %v", err)
	}
	if err := l.checkDirectory(); err != nil {
		return err
	}
	return cmp.Or(l.checkLeases(), l.checkMembers(), l.sortPolicy(), l.checkFloors())
}
