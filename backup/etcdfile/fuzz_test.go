package etcdfile

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
)

const sampleVersions = 60

// sampleDatabase has branch, leaf, overflow and inline pages.
func sampleDatabase(t testing.TB) []byte {
	var versions []mvcc.Version
	for revision := int64(2); revision < 2+sampleVersions; revision++ {
		versions = append(versions, mvcc.Version{
			Place: mvcc.Place{Revision: revision}, Key: fmt.Append(nil, revision), CreateRevision: revision, Number: 1,
			Value: make([]byte, 20+revision/sampleVersions*3000),
		})
	}
	return build(t, &State{
		Revision: 100, Compacted: 3, Leases: []Lease{{ID: 7, TTL: 60}},
		Auth: Auth{Revision: 3, Users: []*authpb.User{{Name: []byte("u")}}, Roles: []*authpb.Role{{Name: []byte("r")}}},
	}, versions)
}

// readAll uses every part of the reader, and returns the number of versions.
func readAll(content []byte) (versions int, err error) {
	r, err := (ReadOptions{}).NewReader(bytes.NewReader(content), int64(len(content)))
	if err != nil {
		return 0, err
	}
	proceed := func(int) error { return nil }
	_ = r.VerifyChecksum(proceed) // The sample has none.
	_, stateErr := r.State()
	_, statusErr := r.Status(scratch.Space{}, proceed)
	err = r.Versions(func(*mvcc.Version) error { versions++; return nil })
	return versions, errors.Join(stateErr, statusErr, err)
}

func wantClearError(t *testing.T, err error) {
	if err != nil && !errors.Is(err, ErrDamaged) && !errors.Is(err, ErrNotEtcd) && !strings.Contains(err.Error(), "storage version") {
		t.Fatalf("unexplained error: %v", err)
	}
}

// FuzzReader overwrites part of a database and cuts its end off.
func FuzzReader(f *testing.F) {
	sample := sampleDatabase(f)
	if n, err := readAll(sample); err != nil || n != sampleVersions {
		f.Fatalf("the sample has %d versions: %v", n, err)
	}
	for page := 0; page < len(sample); page += smallPageBytes {
		for _, offset := range []int{0, 8, 10, 12, 20, 24, 28} {
			f.Add(uint16(page+offset), []byte{0xff}, uint16(0))
			f.Add(uint16(page+offset), []byte{byte(page / smallPageBytes)}, uint16(0)) // A page that is its own child.
		}
	}
	f.Add(uint16(0), []byte{}, uint16(5000))
	f.Fuzz(func(t *testing.T, offset uint16, patch []byte, cut uint16) {
		content := bytes.Clone(sample)
		copy(content[int(offset)%len(content):], patch)
		_, err := readAll(content[:len(content)-int(cut)%len(content)])
		wantClearError(t, err)
	})
}

func TestNewerStorageVersionIsRejected(t *testing.T) {
	_, err := readAll(bytes.ReplaceAll(sampleDatabase(t), []byte(StorageVersion), []byte("3.8.0")))
	if err == nil || !strings.Contains(err.Error(), "use a newer Hawser") {
		t.Errorf("got %v", err)
	}
}

func appendNumber(b []byte, field protowire.Number, n uint64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(b, field, protowire.VarintType), n)
}

func appendData(b []byte, field protowire.Number, data []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(b, field, protowire.BytesType), data)
}

// frame returns a WAL of one record.
func frame(kind uint64, data []byte) []byte {
	record := appendData(appendNumber(appendNumber(nil, 1, kind), 2, uint64(crc32.Checksum(data, castagnoli))), 3, data)
	return append(le.AppendUint64(nil, uint64(len(record))), record...)
}

// FuzzWAL reads its input as a file, and as the payload of a record with a valid checksum.
func FuzzWAL(f *testing.F) {
	put := appendData(appendNumber(nil, 3, 9), 4, appendData(nil, 4, nil))
	var sample walSummary
	if wal := frame(entryRecord, put); sample.read(bytes.NewReader(wal), int64(len(wal))) != nil || sample.lastWrite != 9 {
		f.Fatalf("the sample's write was not found: %+v", sample)
	}
	f.Add(uint8(entryRecord), put)
	f.Add(uint8(entryRecord), appendData(appendNumber(appendNumber(nil, 1, confChangeEntry), 3, 1), 4, appendData(nil, 4, []byte(`{"name":"a"}`))))
	f.Add(uint8(stateRecord), frame(entryRecord, put))
	f.Fuzz(func(t *testing.T, kind uint8, data []byte) {
		for _, wal := range [][]byte{data, frame(uint64(kind), data)} {
			var w walSummary
			if err := w.read(bytes.NewReader(wal), int64(len(wal))); err != nil && !errors.Is(err, errWALRecord) {
				t.Fatalf("unexplained error: %v", err)
			}
		}
	})
}
