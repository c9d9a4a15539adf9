package etcdfile

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/importmark"
)

// ErrNoChecksum means that a database lacks the SHA-256 that 'etcdctl snapshot save' appends.
var ErrNoChecksum = errors.New("the snapshot has no checksum: if it was copied from an etcd data directory, " +
	"add --skip-hash-check; otherwise it is truncated")

// Reader reads a database of etcd 3.4 to 3.7. It does not trust the file, and holds only one path
// of its tree in memory.
type Reader struct {
	*boltFile
	size int64
	// meta holds the known rows of the meta bucket.
	meta map[string][]byte
}

// ReadOptions say which files are accepted.
type ReadOptions struct {
	// SkipVersionCheck reads a newer storage version of etcd 3 as if it were the newest known one.
	SkipVersionCheck bool
}

// NewReader opens a snapshot or a database of the given size. Errors: ErrNotEtcd, ErrDamaged,
// ErrNewerVersion.
func (o ReadOptions) NewReader(file io.ReaderAt, size int64) (r *Reader, err error) {
	r = &Reader{size: size}
	if r.boltFile, err = openBolt(file, size); err != nil {
		return nil, err
	}
	if r.buckets[keyBucket] == nil || r.buckets[metaBucket] == nil {
		return nil, ErrNotEtcd
	}
	if r.meta, err = r.rows(metaBucket, scheduledCompactionKey, finishedCompactionKey, consistentIndexKey, storageVersionKey, floorsKey); err != nil {
		return nil, err
	}
	if err := o.CheckStorageVersion(r.StorageVersion()); err != nil {
		return nil, err
	}
	return r, nil
}

// StorageVersion returns the schema version. It is empty before etcd 3.6.
func (r *Reader) StorageVersion() string { return string(r.meta[storageVersionKey]) }

// Size returns the length of the file.
func (r *Reader) Size() int64 { return r.size }

// VerifyChecksum reads the whole file and checks its SHA-256. It tells progress how many more bytes
// were read, and stops at its error. Errors: ErrNoChecksum, ErrDamaged.
func (r *Reader) VerifyChecksum(progress func(bytes int) error) error {
	switch r.size % 512 {
	case sha256.Size:
	case 0:
		return ErrNoChecksum
	default:
		return damaged("it is truncated, or has bytes appended")
	}
	sum, buffer, end := sha256.New(), make([]byte, min(r.size, 256<<10)), r.size-sha256.Size
	for offset := int64(0); offset < end; offset += int64(len(buffer)) {
		chunk := buffer[:min(int64(len(buffer)), end-offset)]
		if _, err := r.file.ReadAt(chunk, offset); err != nil {
			return err
		}
		sum.Write(chunk)
		if err := progress(len(chunk)); err != nil {
			return err
		}
	}
	if _, err := r.file.ReadAt(buffer[:sha256.Size], end); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if !bytes.Equal(sum.Sum(nil), buffer[:sha256.Size]) {
		return damaged("its SHA-256 checksum does not match")
	}
	return nil
}

// rows returns the values of the given keys of a small bucket.
func (r *Reader) rows(bucket string, keys ...string) (map[string][]byte, error) {
	found := make(map[string][]byte)
	return found, r.each(bucket, func(key, value []byte) error {
		if slices.Contains(keys, string(key)) {
			found[string(key)] = bytes.Clone(value)
		}
		return nil
	})
}

// State reads everything except the versions.
func (r *Reader) State() (s *State, err error) {
	s = &State{}
	if s.Revision, s.Compacted, err = r.revisions(); err != nil {
		return nil, err
	}
	return s, cmp.Or(r.readFloors(s), r.each(leaseBucket, s.addLease), r.each(alarmBucket, s.addAlarm), r.readAuth(&s.Auth))
}

// addAlarm takes a row of the alarm bucket, whose key is an AlarmMember message.
func (s *State) addAlarm(key, _ []byte) error {
	const corruptAlarm = 2
	alarm, ok := parseSmall(key)
	if !ok {
		return damaged("alarm %.20x is invalid", key)
	}
	if alarm.numbers[2] == corruptAlarm {
		s.Corrupt = append(s.Corrupt, alarm.numbers[1])
	}
	return nil
}

// revisions returns the revisions with which etcd would start. A compaction that was scheduled
// counts as done.
func (r *Reader) revisions() (current, compacted int64, err error) {
	compacted = -1
	for _, key := range []string{scheduledCompactionKey, finishedCompactionKey} {
		if value, ok := r.meta[key]; ok {
			place, _, err := decodePlace(value)
			if err != nil {
				return 0, 0, err
			}
			compacted = max(compacted, place.Revision)
		}
	}
	current = max(compacted, 1)
	err = r.walk(keyBucket, &treeWalk{onlyLast: true}, func(key, _ []byte) error {
		place, _, err := decodePlace(key)
		current = max(current, place.Revision)
		return err
	})
	return current, compacted, err
}

// addLease takes a row of the lease bucket.
func (s *State) addLease(key, value []byte) error {
	fields := map[protowire.Number]int64{}
	ok := eachField(value, func(field protowire.Number, number uint64, _ []byte) { fields[field] = int64(number) })
	l := Lease{ID: fields[1], TTL: fields[2], Remaining: fields[3], Tenant: uint64(fields[leaseTenantField])}
	if !ok || l.ID == 0 || !bytes.Equal(key, binary.BigEndian.AppendUint64(nil, uint64(l.ID))) {
		return damaged("lease %.8x is invalid", key)
	}
	s.Leases = append(s.Leases, l)
	return nil
}

// readAuth fills in the state of authentication.
func (r *Reader) readAuth(a *Auth) error {
	header, err := r.rows(authBucket, authEnabledKey, authRevisionKey)
	if err != nil {
		return err
	}
	// An unreadable flag must not turn authentication off.
	enabled, revision := header[authEnabledKey], header[authRevisionKey]
	if enabled != nil && (len(enabled) != 1 || enabled[0] > 1) || revision != nil && len(revision) != 8 {
		return damaged("the state of authentication is invalid")
	}
	if a.Enabled = enabled != nil && enabled[0] == 1; revision != nil {
		a.Revision = binary.BigEndian.Uint64(revision)
	}
	err = r.each(userBucket, func(key, value []byte) error {
		u, ok := decodeUser(value)
		if !ok || !bytes.Equal(nameKey(u.Name), key) {
			return damaged("user %.40q is invalid", key)
		}
		a.Users = append(a.Users, u)
		return nil
	})
	if err != nil {
		return err
	}
	return r.each(roleBucket, func(key, value []byte) error {
		role := &authpb.Role{}
		if proto.Unmarshal(value, role) != nil || !bytes.Equal(nameKey(role.Name), key) {
			return damaged("role %.40q is invalid", key)
		}
		a.Roles = append(a.Roles, role)
		return nil
	})
}

// decodeUser accepts role names that are not UTF-8, as etcd does up to 3.6 and proto.Unmarshal
// does not.
func decodeUser(value []byte) (*authpb.User, bool) {
	u := &authpb.User{}
	var err error
	ok := eachField(value, func(field protowire.Number, _ uint64, data []byte) {
		switch field {
		case 1:
			u.Name = bytes.Clone(data)
		case 2:
			u.Password = bytes.Clone(data)
		case 3:
			u.Roles = append(u.Roles, string(data))
		case 4:
			u.Options = &authpb.UserAddOptions{}
			err = errors.Join(err, proto.Unmarshal(data, u.Options))
		}
	})
	return u, ok && err == nil
}

// Versions visits all versions in revision order. A version is valid during the call. Rows that
// only mark a revision, as 'etcdutl snapshot restore --bump-revision' writes one, are skipped.
func (r *Reader) Versions(visit func(*mvcc.Version) error) error {
	var v mvcc.Version
	return r.each(keyBucket, func(key, value []byte) error {
		last := v.Place
		if err := decodeVersion(&v, key, value); err != nil {
			return err
		}
		if v.Place == last {
			return damaged("revision %d.%d occurs twice", v.Revision, v.Sub)
		}
		if len(value) == 0 {
			return nil
		}
		return visit(&v)
	})
}

// LastBump returns the revision to which 'etcdutl snapshot restore --bump-revision' has last raised the database, or 0.
// Its row counts as a version of the empty key, so no compaction removes the last one.
func (r *Reader) LastBump() (revision int64, _ error) {
	err := r.each(keyBucket, func(key, value []byte) error {
		if len(value) > 0 {
			return nil
		}
		place, tombstone, err := decodePlace(key)
		if !tombstone {
			revision = place.Revision
		}
		return err
	})
	return revision, err
}

// decodeVersion decodes a row of the key bucket. v aliases value.
func decodeVersion(v *mvcc.Version, key, value []byte) (err error) {
	*v = mvcc.Version{}
	if v.Place, v.Tombstone, err = decodePlace(key); err != nil || len(value) == 0 {
		return err
	}
	var modRevision int64
	ok := eachField(value, func(field protowire.Number, number uint64, data []byte) {
		switch field { // The fields of mvccpb.KeyValue.
		case 1:
			v.Key = data
		case 2:
			v.CreateRevision = int64(number)
		case 3:
			modRevision = int64(number)
		case 4:
			v.Number = int64(number)
		case 5:
			v.Value = data
		case 6:
			v.Lease = int64(number)
		case importmark.MarkField:
			v.Origin, _ = importmark.DecodeOrigin(number)
		case importmark.SourceField:
			v.SourceRevision = int64(number)
		}
	})
	if v.Tombstone {
		*v = mvcc.Version{Place: v.Place, Tombstone: true, Key: v.Key}
	} else {
		ok = ok && modRevision == v.Revision && v.Origin.Allows(v.CreateRevision, v.Number, v.Revision)
		ok = ok && v.Origin.AllowsSource(v.SourceRevision, v.CreateRevision, v.Number, v.Revision)
	}
	if !ok || len(v.Key) == 0 || v.Revision < 2 {
		return damaged("the key-value at revision %d.%d is invalid", v.Revision, v.Sub)
	}
	return nil
}
