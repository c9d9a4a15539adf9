package deposit

import (
	"encoding/hex"
	"errors"
	"reflect"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

const recordedOwner = "000000000000000100000000000000020000000000000003"

// Logs and rows keep these bytes, so they never change.
func TestRecordedEncodings(t *testing.T) {
	d := Deposit{Owner{1, 2, 3}, 4, []byte("e")}
	encoded := d.Append(nil)
	if got, err := Decode(encoded); hex.EncodeToString(encoded) != recordedOwner+"0465" || err != nil || !reflect.DeepEqual(got, d) {
		t.Errorf("deposit %x decodes to %v, %v", encoded, got, err)
	}
	for want, span := range map[string]rangepb.Span{"016162": {Start: []byte("a"), End: []byte("b")}, "0161": {Start: []byte("a")}} {
		r := Reference{d.Owner, span}
		encoded := r.Encode()
		if got, err := DecodeReference(encoded); hex.EncodeToString(encoded) != "00"+recordedOwner+want || err != nil || !reflect.DeepEqual(got, r) {
			t.Errorf("reference %x decodes to %v, %v", encoded, got, err)
		}
		for size := range 1 + ownerBytes + 2 {
			if _, err := DecodeReference(encoded[:size]); !errors.Is(err, ErrMalformed) {
				t.Errorf("the first %d bytes: %v", size, err)
			}
		}
	}
}

func TestRowsAreLoadedByRangeAndChecked(t *testing.T) {
	db, err := pebble.Open("", &pebble.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	kept, ended := Deposit{Owner{1, 1, 1}, 4, []byte("kept")}, Deposit{Owner{1, 1, 2}, 4, []byte("ended")}
	b := db.NewBatch()
	err = errors.Join(WriteRow(b, 1, kept), WriteRow(b, 1, ended), DeleteRow(b, 1, ended.Owner),
		b.Set(rowKey(2, kept.Owner), []byte("damaged"), nil), b.Commit(pebble.NoSync))
	if err != nil {
		t.Fatal(err)
	}
	s, err := Load(db, 1)
	if got, _ := s.Get(kept.Owner); err != nil || !reflect.DeepEqual(got, kept) || s.Bytes() != len(kept.Effects) {
		t.Errorf("loaded %v, %v", s, err)
	}
	if _, err := s.Resolve(Reference{Owner: ended.Owner}.Encode()); !errors.Is(err, ErrMissing) {
		t.Errorf("an ended deposit: %v", err)
	}
	if _, err := Load(db, 2); !errors.Is(err, ErrMalformed) {
		t.Errorf("a damaged row: %v", err)
	}
}
