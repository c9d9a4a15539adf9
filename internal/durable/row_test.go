package durable

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"testing"
)

// The bytes of a row of either byte order, as data directories have them.
func TestRecordedRows(t *testing.T) {
	for _, tc := range []struct {
		rows Rows
		want string
	}{
		{Rows{Format: 1}, "017061796c6f6164" + "71f2dfbd"},
		{Rows{Format: 1, BigEndian: true}, "017061796c6f6164" + "bddff271"},
	} {
		row := tc.rows.Seal(append(tc.rows.Begin([]byte("before")), "payload"...), len("before"), []byte("key"))
		if got := hex.EncodeToString(bytes.TrimPrefix(row, []byte("before"))); got != tc.want {
			t.Errorf("%+v: %s, want %s", tc.rows, got, tc.want)
		}
		if payload, err := tc.rows.Open("row", []byte("key"), row[len("before"):]); err != nil || string(payload) != "payload" {
			t.Errorf("%+v: opened %q, %v", tc.rows, payload, err)
		}
	}
}

func isDamaged(err error) bool {
	var damaged *DamagedError
	return errors.As(err, &damaged)
}

func TestOpenRefusesWhatSealDidNotMake(t *testing.T) {
	for _, rows := range []Rows{{Format: 2}, {Format: 2, BigEndian: true}} {
		seal := func(format byte, payload string) []byte {
			return rows.Seal(append([]byte{format}, payload...), 0, []byte("key"))
		}
		damaged := map[string][]byte{"of format 1": seal(1, "p"), "of format 0": seal(0, "p")}
		other := Rows{Format: 2, BigEndian: !rows.BigEndian}
		damaged["of the other byte order"] = other.Seal([]byte{2, 'p'}, 0, []byte("key"))
		good := seal(2, "p")
		for n := range good {
			damaged[fmt.Sprintf("cut to %d bytes", n)] = good[:n]
		}
		for bit := range 8 * len(good) {
			bad := bytes.Clone(good)
			bad[bit/8] ^= 1 << (bit % 8)
			damaged[fmt.Sprintf("with bit %d flipped", bit)] = bad
		}
		for what, row := range damaged {
			if _, err := rows.Open("row", []byte("key"), row); !isDamaged(err) || IsNewer(err) {
				t.Errorf("%+v: a row %s: %v", rows, what, err)
			}
		}
		if _, err := rows.Open("row", []byte("yek"), good); !isDamaged(err) {
			t.Errorf("%+v: a row under another key: %v", rows, err)
		}
		_, err := rows.Open("row", []byte("key"), seal(3, "what nobody knows yet"))
		var newer *NewerFormatError
		if !errors.As(err, &newer) || newer.Format != 3 || newer.Known != 2 || isDamaged(err) {
			t.Errorf("%+v: a row of format 3: %v", rows, err)
		}
	}
}
