package fields

import "testing"

func TestReaderRejectsWhatIsCutOffOrOverlong(t *testing.T) {
	whole := []byte{7, 0xac, 0x02, 2, 'h', 'i'}
	read := func(b []byte) (ok, done bool) {
		r := Reader{Rest: b}
		kind, number, text := r.Byte(), r.Uvarint(), r.Bytes()
		return kind == 7 && number == 300 && string(text) == "hi", r.Done()
	}
	if ok, done := read(whole); !ok || !done {
		t.Fatalf("whole fields: read %t, done %t", ok, done)
	}
	bad := [][]byte{append(whole[:6:6], 0), {7, 0xac, 0x82, 0, 2, 'h', 'i'}, {7, 1, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1}}
	for n := range whole {
		bad = append(bad, whole[:n])
	}
	for _, b := range bad {
		if _, done := read(b); done {
			t.Errorf("%x was accepted", b)
		}
	}
}
