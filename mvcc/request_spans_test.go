package mvcc

import (
	"bytes"
	"reflect"
	"testing"
)

func TestSpanOfOneKeyAtEveryLength(t *testing.T) {
	for n := range 200 {
		key := bytes.Repeat([]byte{0xff}, n)
		if got, want := onlyAccess(key, nil, true), appendAccess(nil, key, nil, true); !reflect.DeepEqual(got, want) || cap(got[0].Start) != n {
			t.Fatalf("key of %d bytes: got %v, want %v", n, got, want)
		}
	}
}
