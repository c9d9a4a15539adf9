package meta

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// The kinds of rows of the meta state, with their messages and the ids in their keys. A key is
// durable.GroupKey(MetaGroupID, KindState), the kind, and the ids as 8 bytes each, big endian. A value is the message,
// sealed (sealedRows). Rows are loaded in this order, which is that of their keys.
const (
	formerFloorRow byte = 'F' // Floor of a removed tenant: revision, tenant
	holdsRow       byte = 'H' // Holds
	moveRow        byte = 'M' // FollowState of a tenant: tenant
	proxyRow       byte = 'P' // Proxy: its id
	recoveriesRow  byte = 'R' // Recoveries, once there is one
	timeRow        byte = 'T' // RevisionTimes with one mark: Unix milliseconds
	authRow        byte = 'a' // AuthHeader
	membershipRow  byte = 'c' // MembershipHeader, once the members or the settings have changed
	decidedRow     byte = 'd' // Decided: range, meta index
	formerEndRow   byte = 'e' // MetaFormerEnd: range, epoch
	formerRangeRow byte = 'f' // RangeDescriptor of a range that was merged away, while a lease pair names it: range
	fastRow        byte = 'g' // FastRanges, while there are any
	headerRow      byte = 'h' // MetaHeader
	followRow      byte = 'i' // FollowState of the cluster
	backupRow      byte = 'k' // BackupState
	leaseRow       byte = 'l' // MetaLease: lease
	nodeRow        byte = 'm' // Node: node
	leasePairRow   byte = 'n' // MetaLeasePair: lease, range
	roleRow        byte = 'o' // AuthRole: role
	permissionRow  byte = 'p' // AuthPermission: role, permission
	quotaRow       byte = 'q' // PrefixQuota: two words of a hash of the prefix
	rangeRow       byte = 'r' // MetaRange: range
	floorRow       byte = 's' // Floor: tenant
	limitRow       byte = 't' // UserLimit: two words of a hash of the user's name
	userRow        byte = 'u' // AuthUser: user
	versionRow     byte = 'v' // ClusterVersion
	alarmRow       byte = 'w' // Alarm: kind, member
	tenantRow      byte = 'x' // Tenant: tenant
	timelineRow    byte = 'y' // Timeline, which only releases up to 0.8.0 propose
)

// corruptRow is the error for a row that is damaged.
func corruptRow(key []byte, reason string) error {
	return &CorruptError{What: fmt.Sprintf("meta row %x", key), Reason: reason}
}

// corruptState is the error for rows that contradict each other.
func corruptState(format string, args ...any) error {
	return &CorruptError{What: "meta state", Reason: fmt.Sprintf(format, args...)}
}

// sealedRows says how rows are sealed, sealedTogether how those of togetherFormat are.
var (
	sealedRows     = durable.Rows{Format: formatVersion}
	sealedTogether = durable.Rows{Format: togetherFormat}
)

func rowKey(kind byte, ids ...uint64) []byte {
	k := durable.AppendGroupKey(make([]byte, 0, 27), durable.MetaGroupID, durable.KindState)
	k = append(k, kind)
	for _, id := range ids {
		k = binary.BigEndian.AppendUint64(k, id)
	}
	return k
}

// encodeRow returns a row's value, in buffer if that is large enough.
func encodeRow(buffer, key []byte, m proto.Message) ([]byte, error) {
	sealed := sealedRows
	if d, ok := m.(*placementpb.Decided); ok && len(d.GetTxn().GetSteps()) > 0 {
		sealed = sealedTogether
	}
	buffer = slices.Grow(buffer[:0], proto.Size(m)+durable.RowOverhead)
	v, err := proto.MarshalOptions{Deterministic: true, UseCachedSize: true}.MarshalAppend(sealed.Begin(buffer), m)
	if err != nil {
		return nil, fmt.Errorf("meta row %x: %w", key, err)
	}
	return sealed.Seal(v, 0, key), nil
}

func decodeRow(key, value []byte, m proto.Message) error {
	sealed := sealedTogether
	if len(value) > 0 && value[0] == formatVersion {
		sealed = sealedRows
	}
	payload, err := sealed.Open("meta row", key, value)
	var damaged *durable.DamagedError
	switch {
	case errors.As(err, &damaged):
		return corruptRow(key, damaged.Reason)
	case err != nil:
		return err
	}
	if err := proto.Unmarshal(payload, m); err != nil {
		return corruptRow(key, err.Error())
	}
	return nil
}

// Stage writes the rows that changed into the batch. Call it once after each
// Apply, before the next.
func (s *State) Stage(b *pebble.Batch, c Changes) error {
	var buffer []byte
	for _, r := range c.rows {
		var err error
		if r.message == nil {
			err = b.Delete(r.key, nil)
		} else if buffer, err = encodeRow(buffer, r.key, r.message); err == nil {
			err = b.Set(r.key, buffer, nil)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
