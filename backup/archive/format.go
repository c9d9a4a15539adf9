// Package archive reads, writes, encrypts and prunes backups in directories and other stores.
// docs/internals/formats.md specifies the files. It never trusts a file, changes one that has its name, or starts a
// goroutine.
package archive

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"regexp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/fields"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// fileFormat is the format that is written. It may have source revisions, and may be encrypted. Of
	// the earlier ones, a file is encrypted exactly if it has encryptedFormat.
	fileFormat      = 3
	encryptedFormat = 2
	magic           = "HAWSERBK"
	suffix          = ".hbk"

	// The preamble is the magic, the format and their CRC. The footer is the offsets of the state
	// and the summary, and the SHA-256 of all that precedes it.
	preambleBytes = len(magic) + 4 + 4
	footerBytes   = 8 + 8 + 32
	// A block is its length, its CRC and its Snappy-compressed payload.
	blockHeaderBytes = 4 + 4
	// blockBytes ends a block of versions.
	blockBytes = 128 << 10
	// maxExpansion is above what Snappy can reach, so a reader allocates in proportion to the file.
	maxExpansion = 32
	// maxWitnesses is the number of witnesses in a summary.
	maxWitnesses = 4
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

var (
	// ErrDamaged means that a file of a backup is truncated, altered, missing or foreign.
	ErrDamaged = errors.New("the backup is damaged or incomplete")
	// ErrNotCovered means that no backup has what was asked for.
	ErrNotCovered = errors.New("no backup found")
	// ErrEmpty is the ErrNotCovered of a location that exists and has no backup file.
	ErrEmpty = fmt.Errorf("%w", ErrNotCovered)
)

func damaged(file, format string, args ...any) error {
	return fmt.Errorf("%w: %s %s", ErrDamaged, file, fmt.Sprintf(format, args...))
}

// Summary describes one file.
type Summary struct {
	// Backup is the ID of the full backup and its increments. Sequence is 0 for the full backup.
	Backup   string `json:"backup"`
	Sequence int    `json:"sequence"`
	// Parent is the SHA-256 of the preceding file.
	Parent []byte `json:"parent,omitempty"`
	// Lineage is the ID of the first backup of the same history of revisions.
	Lineage   string `json:"lineage"`
	ClusterID uint64 `json:"cluster_id"`
	// The file has the versions above After up to Revision, which was current at Time.
	After     int64     `json:"after"`
	Revision  int64     `json:"revision"`
	Compacted int64     `json:"compacted"`
	Time      time.Time `json:"time"`
	Versions  int64     `json:"versions"`
	Witnesses Witnesses `json:"witnesses"`
	// Floors has the compacted revision of each tenant by id and, at 0, of all other keys, as of Time. It is
	// empty if they share Compacted. A full backup has the history of each from its own on. A release that
	// ignores them takes Compacted, from which on the backup has the history of all keys.
	Floors map[uint64]int64 `json:"floors,omitempty"`
	// Recipients identifies the keys to which the file is encrypted. It is empty if the file is not.
	Recipients []byte `json:"recipients,omitempty"`
	// LastChange replaces the witnesses of an encrypted file; see MatchesChange. It is empty if the
	// backup has no change at Revision.
	LastChange []byte `json:"last_change,omitempty"`
	// Interval is how often the cluster that wrote the file adds one. A file made by hand repeats
	// its predecessor's, so it is 0 only where no backup was scheduled.
	Interval time.Duration `json:"interval_ns,omitempty"`
	// DatesInOrder marks an increment up to which no file of its backup is dated before its parent. Releases
	// up to 0.7.0 do not set it, so without it the dates must be read.
	DatesInOrder bool `json:"dates_in_order,omitempty"`
	// Marks are the dates of the file's revisions, as clock.Marks encodes them. A full backup has all that
	// the cluster knew. They are empty below cluster version 7.
	Marks []byte `json:"marks,omitempty"`
	// OfTenant marks a full backup that a tenant's user took, whose keys lack the tenant's prefix.
	OfTenant bool `json:"of_tenant,omitempty"`
	// DanglingLeases are named by keys of a full backup, although the cluster lacks them. They ascend.
	DanglingLeases []int64 `json:"dangling_leases,omitempty"`
	// Forked marks a lineage that began beside the backups of another cluster or history.
	Forked bool `json:"forked,omitempty"`
	// TookOver is the ID of the backup with which an operator had this lineage take the location over. A restore
	// passes over the other lineages' backups that have a lower number.
	TookOver string `json:"took_over,omitempty"`
}

// Encrypted reports whether the file is encrypted.
func (s *Summary) Encrypted() bool { return len(s.Recipients) > 0 }

// Witnessed reports whether the file has anything by which a cluster can be recognized.
func (s *Summary) Witnessed() bool { return len(s.Witnesses)+len(s.LastChange) > 0 }

// MatchesChange reports whether a change at Revision may be the one of LastChange. A cluster that has
// no such change has another history. A delete has version 0 and no value.
func (s *Summary) MatchesChange(key []byte, version int64, value []byte) bool {
	w := Witness{Key: key, Revision: s.Revision, Version: version, ValueCRC: crc32.Checksum(value, castagnoli)}
	return bytes.Equal(s.LastChange, changeSum(s.Backup, w))
}

// Name returns the name of the file.
func (s *Summary) Name() string { return fileName(s.Backup, s.Sequence) }

func fileName(backup string, sequence int) string {
	return fmt.Sprintf("%s-%09d%s", backup, sequence, suffix)
}

// The ID of a backup is a number above those in the directory at that time, and a random part.
var namePattern = regexp.MustCompile(`^([0-9]{6}-[0-9a-f]{8})-([0-9]{9})\` + suffix + `$`)

// IDOf returns the ID of the backup that has a file of the given name. It returns any other text unchanged.
func IDOf(name string) string {
	if match := namePattern.FindStringSubmatch(name); match != nil {
		return match[1]
	}
	return name
}

func (s *Summary) valid() bool {
	full := s.Sequence == 0
	// In any order: all must pass.
	for _, floor := range s.Floors {
		if floor < -1 || floor > s.Revision || full && floor > s.Compacted {
			return false
		}
	}
	return s.Revision >= max(s.After, s.Compacted, 1) && s.After >= 0 && s.Compacted >= -1 && s.Versions >= 0 &&
		full == (s.After == 0) && full == (len(s.Parent) == 0) && len(s.Witnesses) <= maxWitnesses
}

// Witness is the newest version of a key. A cluster that has another version of the key at the
// file's revision has another history, even if its ID is the same.
type Witness struct {
	Key      []byte `json:"key"`
	Revision int64  `json:"revision"`
	Sub      uint32 `json:"sub"`
	// Version is 0 for a tombstone.
	Version  int64  `json:"version"`
	ValueCRC uint32 `json:"value_crc"`
}

// Matches reports whether the witness has the given fields. All are zero for a key that is absent.
func (w *Witness) Matches(revision, version int64, value []byte) bool {
	return version == w.Version && (version == 0 || revision == w.Revision && crc32.Checksum(value, castagnoli) == w.ValueCRC)
}

// Witnesses are those of the keys that changed last, oldest first.
type Witnesses []Witness

func compareWitnesses(a, b Witness) int {
	return cmp.Or(cmp.Compare(a.Revision, b.Revision), cmp.Compare(a.Sub, b.Sub))
}

// offer takes versions in any order. It copies the key of one that it keeps.
func (all Witnesses) offer(w Witness) Witnesses {
	rival := slices.IndexFunc(all, func(x Witness) bool { return bytes.Equal(x.Key, w.Key) })
	if rival < 0 && len(all) < maxWitnesses {
		rival, all = len(all), append(all, Witness{})
	}
	if rival = max(rival, 0); compareWitnesses(w, all[rival]) > 0 {
		w.Key = append(all[rival].Key[:0], w.Key...)
		all[rival] = w
		slices.SortFunc(all, compareWitnesses)
	}
	return all
}

// State is what a cluster holds besides its keys.
type State struct {
	// Leases maps lease IDs to their TTLs in seconds.
	Leases map[int64]int64
	// LeaseTenants has the tenants that some of them record (R15).
	LeaseTenants map[int64]uint64
	// Auth is an encoded placementpb.AuthSnapshot.
	Auth []byte

	// sealed takes the place of an Auth that was not decrypted. It begins with the SHA-256 of that.
	sealed []byte
}

// Users decodes Auth. Errors: ErrDamaged.
func (s State) Users() (*placementpb.AuthSnapshot, error) {
	users := new(placementpb.AuthSnapshot)
	if err := proto.Unmarshal(s.Auth, users); err != nil {
		return nil, fmt.Errorf("%w: its users and roles are invalid: %w", ErrDamaged, err)
	}
	return users, nil
}

func (s State) sameAuth(other State) bool { return bytes.Equal(s.digest(), other.digest()) }

func (s State) digest() []byte {
	if s.sealed != nil {
		return s.sealed[:sha256.Size]
	}
	sum := sha256.Sum256(s.Auth)
	return sum[:]
}

// Equal reports whether two states are the same.
func (s State) Equal(other State) bool {
	return s.sameAuth(other) && maps.Equal(s.Leases, other.Leases) && maps.Equal(s.LeaseTenants, other.LeaseTenants)
}

// appendChanges encodes how s differs from old. A TTL of 0 ends a lease. A lease's tenant precedes its
// TTL and looks like one, so a release that knows no such record overwrites it.
func (s State) appendChanges(dst []byte, old State) []byte {
	if s.sameAuth(old) {
		dst = appendBytes(dst, nil)
	} else {
		dst = appendBytes(dst, s.Auth)
	}
	var changed []int64
	for id, ttl := range s.Leases {
		if ttl != old.Leases[id] || s.LeaseTenants[id] != old.LeaseTenants[id] {
			changed = append(changed, id)
		}
	}
	for id := range old.Leases {
		if _, kept := s.Leases[id]; !kept {
			changed = append(changed, id)
		}
	}
	slices.Sort(changed) // The same state gives the same bytes.
	for _, id := range changed {
		if tenant := s.LeaseTenants[id]; tenant != 0 {
			dst = appendNumbers(dst, id, int64(tenant))
		}
		dst = appendNumbers(dst, id, s.Leases[id])
	}
	return dst
}

// apply is the inverse of appendChanges. It reports whether the changes are valid. Encrypted users stay sealed.
func (s *State) apply(changes []byte, encrypted bool) bool {
	d := decoder{fields.Reader{Rest: changes}}
	switch users := bytes.Clone(d.Bytes()); {
	case len(users) == 0:
	case !encrypted:
		s.Auth = users
	case len(users) <= sha256.Size:
		return false
	default:
		s.Auth, s.sealed = nil, users
	}
	if s.Leases == nil {
		s.Leases, s.LeaseTenants = make(map[int64]int64), make(map[int64]uint64)
	}
	for previous := int64(0); len(d.Rest) > 0; {
		id, ttl := d.number(), d.number()
		if delete(s.LeaseTenants, id); id == previous && ttl > 0 && s.Leases[id] > 0 {
			s.LeaseTenants[id] = uint64(s.Leases[id])
		}
		switch previous = id; {
		case id == 0 || ttl < 0:
			return false
		case ttl == 0:
			delete(s.Leases, id)
		default:
			s.Leases[id] = ttl
		}
	}
	return !d.Bad
}

// sourceFollows is the bit of a sub-revision that announces a source revision.
const sourceFollows = 1 << 34

func appendVersion(dst []byte, v *mvcc.Version) []byte {
	sub := int64(v.Origin)<<32 | int64(v.Sub)
	dst = appendBytes(dst, v.Key)
	if v.SourceRevision == 0 {
		dst = appendNumbers(dst, v.Revision, sub)
	} else {
		dst = appendNumbers(dst, v.Revision, sub|sourceFollows, v.SourceRevision)
	}
	if v.Tombstone {
		return appendNumbers(dst, 0)
	}
	return appendBytes(appendNumbers(dst, v.Number, v.CreateRevision, v.Lease), v.Value)
}

// version decodes the next version and reports whether it is valid. v aliases the input.
func (d *decoder) version(v *mvcc.Version) bool {
	key, revision, sub := d.Bytes(), d.number(), d.number()
	var source int64
	if sub&sourceFollows != 0 {
		sub, source = sub&^sourceFollows, d.number()
	}
	number := d.number()
	*v = mvcc.Version{Key: key, Place: mvcc.Place{Revision: revision, Sub: uint32(sub)}, Number: number, Tombstone: number == 0, SourceRevision: source}
	if !v.Tombstone {
		v.CreateRevision, v.Lease, v.Value = d.number(), d.number(), d.Bytes()
	}
	var known bool
	v.Origin, known = importmark.DecodeOrigin(uint64(sub) >> 32)
	return !d.Bad && known && validVersion(v)
}

func validVersion(v *mvcc.Version) bool {
	return len(v.Key) > 0 && v.Revision > 1 && v.Origin.AllowsSource(v.SourceRevision, v.CreateRevision, v.Number, v.Revision) &&
		(v.Tombstone && v.Origin == importmark.Ordinary || v.Origin.Allows(v.CreateRevision, v.Number, v.Revision))
}

func appendNumbers(dst []byte, numbers ...int64) []byte {
	for _, n := range numbers {
		dst = binary.AppendUvarint(dst, uint64(n))
	}
	return dst
}

func appendBytes(dst, b []byte) []byte { return append(appendNumbers(dst, int64(len(b))), b...) }

// decoder reads numbers and byte strings.
type decoder struct{ fields.Reader }

func (d *decoder) number() int64 { return int64(d.Uvarint()) }
