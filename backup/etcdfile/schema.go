// Package etcdfile reads and writes etcd's files: the bbolt database that is also its snapshot format, and the WAL of
// a data directory. It never trusts a file, or changes one that it reads.
package etcdfile

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/fields"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// StorageVersion is the etcd schema that a Builder produces. etcd 3.7 has the same one and raises
	// the number itself, while 3.6 refuses a higher one. Earlier versions ignore it.
	StorageVersion = "3.6.0"
	// newestMinorVersion is that of the newest schema that is known.
	newestMinorVersion = 7
)

// Buckets of etcd's database.
const (
	keyBucket     = "key"
	metaBucket    = "meta"
	leaseBucket   = "lease"
	authBucket    = "auth"
	userBucket    = "authUsers"
	roleBucket    = "authRoles"
	memberBucket  = "members"
	clusterBucket = "cluster"
	alarmBucket   = "alarm"
	removedBucket = "members_removed"
)

// Keys in the meta, auth and cluster buckets.
const (
	scheduledCompactionKey = "scheduledCompactRev"
	finishedCompactionKey  = "finishedCompactRev"
	consistentIndexKey     = "consistent_index"
	storageVersionKey      = "storageVersion"
	floorsKey              = "hawserFloors"
	authEnabledKey         = "authEnabled"
	authRevisionKey        = "authRevision"
)

// ErrDamaged means that a file is truncated, altered or inconsistent.
var ErrDamaged = errors.New("the file is damaged")

func damaged(format string, args ...any) error {
	return fmt.Errorf("%w: %s; use another copy", ErrDamaged, fmt.Sprintf(format, args...))
}

// State is everything in a snapshot except the versions of keys.
type State struct {
	Revision int64
	// Compacted is -1 if nothing was ever compacted.
	Compacted int64
	// Floors are empty, unless some keys have history below Compacted. They are those of tenancy.Floors.List (R17).
	Floors []*placementpb.Floor
	Leases []Lease
	Auth   Auth
	// Corrupt lists the members that have a CORRUPT alarm. It is not written.
	Corrupt []uint64
}

// Lease is a client lease. Times are in seconds. Remaining is 0 unless it was checkpointed.
type Lease struct {
	ID, TTL, Remaining int64
	// Tenant is the id of the tenant that it records, or 0 (R15).
	Tenant uint64
}

// leaseTenantField holds Lease.Tenant. etcd ignores it.
const leaseTenantField protowire.Number = 7004

// Auth is the state of authentication.
type Auth struct {
	Enabled  bool
	Revision uint64
	Users    []*authpb.User
	Roles    []*authpb.Role
}

// nameKey returns the key of a user's or a role's row. Only Hawser accepts a name that is too long
// for a key. etcd lists such a row, and does not find it by its name.
func nameKey(name []byte) []byte {
	if len(name) <= maxKeyBytes {
		return name
	}
	sum := sha256.Sum256(name)
	return slices.Concat(name[:maxKeyBytes-len(sum)], sum[:])
}

// A key of the key bucket is the revision, '_' and the sub-revision, with 't' appended for a
// tombstone.
const (
	placeBytes    = 8 + 1 + 8
	tombstoneMark = 't'
)

func appendPlace(dst []byte, p mvcc.Place, tombstone bool) []byte {
	dst = append(binary.BigEndian.AppendUint64(dst, uint64(p.Revision)), '_')
	dst = binary.BigEndian.AppendUint64(dst, uint64(p.Sub))
	if tombstone {
		dst = append(dst, tombstoneMark)
	}
	return dst
}

func decodePlace(key []byte) (p mvcc.Place, tombstone bool, err error) {
	tombstone = len(key) == placeBytes+1 && key[placeBytes] == tombstoneMark
	if len(key) != placeBytes && !tombstone || key[8] != '_' {
		return p, false, damaged("%.40x is not a revision", key)
	}
	revision, sub := binary.BigEndian.Uint64(key), binary.BigEndian.Uint64(key[9:])
	if revision > math.MaxInt64 || sub > math.MaxUint32 {
		return p, false, damaged("revision %d.%d is out of range", revision, sub)
	}
	return mvcc.Place{Revision: int64(revision), Sub: uint32(sub)}, tombstone, nil
}

// valueField is the number of the value in mvccpb.KeyValue, which is the value of a row in the key bucket.
const valueField = 5

// appendBeforeValue appends the fields of a version that precede its value. Of a tombstone, etcd stores only the key.
func appendBeforeValue(dst []byte, v *mvcc.Version) []byte {
	dst = appendBytesField(dst, 1, v.Key)
	if v.Tombstone {
		return dst
	}
	dst = appendNumberField(dst, 2, v.CreateRevision)
	dst = appendNumberField(dst, 3, v.Revision)
	return appendNumberField(dst, 4, v.Number)
}

// appendAfterValue appends those that follow it.
func appendAfterValue(dst []byte, v *mvcc.Version) []byte {
	if !v.Tombstone {
		dst = appendNumberField(dst, 6, v.Lease)
	}
	if v.Origin != importmark.Ordinary {
		dst = appendNumberField(dst, importmark.MarkField, int64(v.Origin))
		dst = appendNumberField(dst, importmark.SourceField, v.SourceRevision)
	}
	return dst
}

func appendBytesField(dst []byte, field protowire.Number, b []byte) []byte {
	if len(b) == 0 {
		return dst
	}
	return protowire.AppendBytes(protowire.AppendTag(dst, field, protowire.BytesType), b)
}

func appendNumberField(dst []byte, field protowire.Number, n int64) []byte {
	if n == 0 {
		return dst
	}
	return protowire.AppendVarint(protowire.AppendTag(dst, field, protowire.VarintType), uint64(n))
}

func appendLease(dst []byte, l Lease) []byte {
	dst = appendNumberField(dst, 1, l.ID)
	dst = appendNumberField(dst, 2, l.TTL)
	dst = appendNumberField(dst, 3, l.Remaining)
	return appendNumberField(dst, leaseTenantField, int64(l.Tenant))
}

// eachField visits the varint and length-delimited fields of a protobuf message, and reports
// whether the message is well formed. data aliases message.
func eachField(message []byte, visit func(field protowire.Number, number uint64, data []byte)) bool {
	for len(message) > 0 {
		tag, number, data := fields.NextField(&message)
		field, _ := protowire.DecodeTag(tag)
		if field < protowire.MinValidNumber {
			return false
		}
		visit(field, number, data)
	}
	return true
}
