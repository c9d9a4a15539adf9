package meta

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/durable"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/keys"
)

// Rows of the meta state in the engine, below keys.Group(MetaGroupID, KindState):
//
//	'H'                                  Holds
//	'M' | tenant id (8)                  FollowState of a tenant
//	'T' | Unix milliseconds (8)          RevisionTimes
//	'a'                                  AuthHeader
//	'c'                                  MembershipHeader
//	'h'                                  MetaHeader
//	'r' | range id (8)                   MetaRange
//	'd' | range id (8) | meta index (8)  Decided
//	'e' | range id (8) | epoch (8)       MetaFormerEnd
//	'f' | range id (8)                   RangeDescriptor of a former range
//	'i'                                  FollowState
//	'k'                                  BackupState
//	'l' | lease (8)                      MetaLease
//	'm' | node id (8)                    Node
//	'n' | lease (8) | range id (8)       MetaLeasePair
//	'o' | role id (8)                    AuthRole
//	'p' | role id (8) | id (8)           AuthPermission
//	'q' | hash of the prefix (16)        PrefixQuota
//	's' | tenant id (8)                  Floor
//	't' | hash of the name (16)          UserLimit
//	'u' | user id (8)                    AuthUser
//	'w' | kind (8) | member id (8)       Alarm
//	'x' | tenant id (8)                  Tenant
//	'y'                                  Timeline
//
// Numbers are big endian. A value is a message, sealed (sealedRows).
const (
	headerRow  byte = 'h'
	rangeRow   byte = 'r'
	decidedRow byte = 'd'

	formerEndRow byte = 'e'
	leaseRow     byte = 'l'
	leasePairRow byte = 'n'

	authRow       byte = 'a'
	roleRow       byte = 'o'
	permissionRow byte = 'p'
	userRow       byte = 'u'
	tenantRow     byte = 'x'

	alarmRow byte = 'w'

	nodeRow byte = 'm'
)

// rowKind is a kind of rows of one part.
type rowKind struct {
	// kind is the byte after the prefix, one for all parts; ids, at most two,
	// follow it.
	kind byte
	ids  int
	// load takes one row. Errors are those of row.decode and row.corrupt.
	load func(*row) error
}

// row is one that is being loaded.
type row struct {
	key, value []byte
	ids        [2]uint64
}

// decode reads the value, whose key and checksum must fit.
func (r *row) decode(m proto.Message) error { return decodeRow(r.key, r.value, m) }

func (r *row) corrupt(format string, args ...any) error {
	return &CorruptError{What: fmt.Sprintf("meta row %x", r.key), Reason: fmt.Sprintf(format, args...)}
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
	k := keys.AppendGroup(make([]byte, 0, 27), keys.MetaGroupID, keys.KindState)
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
	what := func() string { return fmt.Sprintf("meta row %x", key) }
	sealed := sealedTogether
	if len(value) > 0 && value[0] == formatVersion {
		sealed = sealedRows
	}
	payload, err := sealed.Open("meta row", key, value)
	var damaged *durable.DamagedError
	switch {
	case errors.As(err, &damaged):
		return &CorruptError{What: what(), Reason: damaged.Reason}
	case err != nil:
		return err
	}
	if err := proto.Unmarshal(payload, m); err != nil {
		return &CorruptError{What: what(), Reason: err.Error()}
	}
	return nil
}

// Stage writes the rows that changed into the batch. Call it once after each
// Apply, before the next.
func (s *State) Stage(b *pebble.Batch, c Changes) error {
	var buffer []byte
	for _, r := range c.rows {
		if r.message == nil {
			if err := b.Delete(r.key, nil); err != nil {
				return err
			}
			continue
		}
		v, err := encodeRow(buffer, r.key, r.message)
		if err != nil {
			return err
		}
		if err := b.Set(r.key, v, nil); err != nil {
			return err
		}
		buffer = v
	}
	return nil
}

// Load reads the state from the engine; a new engine gives the state before
// Bootstrap. Damaged rows, and rows that contradict each other, are a
// *CorruptError; rows of a newer version a *durable.NewerFormatError.
func Load(r pebble.Reader) (*State, error) {
	s := New()
	if err := s.load(r); err != nil {
		return nil, err
	}
	return s, nil
}

// load reads the rows of all parts into a new state.
func (s *State) load(r pebble.Reader) error {
	prefix := keys.Group(keys.MetaGroupID, keys.KindState)
	upper := slices.Clone(prefix)
	upper[len(upper)-1]++
	it, err := r.NewIter(&pebble.IterOptions{LowerBound: prefix, UpperBound: upper})
	if err != nil {
		return fmt.Errorf("meta state: %w", err)
	}
	rows := 0
	for ok := it.First(); ok && err == nil; ok = it.Next() {
		var v []byte
		if v, err = it.ValueAndErr(); err == nil {
			err = s.loadRow(len(prefix), it.Key(), v)
		}
		rows++
	}
	if err == nil {
		err = it.Error()
	}
	if cerr := it.Close(); err == nil {
		err = cerr
	}
	if err != nil || rows == 0 {
		return err
	}
	return s.check()
}

// loadRow gives a row to its part. The key begins with the prefix of the state.
func (s *State) loadRow(prefixLen int, key, value []byte) error {
	r := &row{key: key, value: value}
	if len(key) == prefixLen {
		return r.corrupt("no kind")
	}
	k, ok := s.kinds[key[prefixLen]]
	ids := key[prefixLen+1:]
	if !ok || len(ids) != 8*k.ids {
		return r.corrupt("unknown kind of row")
	}
	for i := range k.ids {
		r.ids[i] = binary.BigEndian.Uint64(ids[8*i:])
	}
	return k.load(r)
}
