package mvcc

import "testing"

func TestOverlayTouches(t *testing.T) {
	o := NewOverlay()
	o.Add(2, []Effect{{Key: []byte("b"), Value: []byte("v")}})
	o.Add(3, []Effect{{Key: []byte("d"), End: []byte("f"), Count: 2, Tombstone: true}})
	for _, tc := range []struct {
		start, end string
		want       bool
	}{{"a", "b", false}, {"b", "b\x00", true}, {"", "", true}, {"b\x00", "d", false}, {"c", "d\x00", true}, {"e", "", true}, {"f", "", false}} {
		if got := o.Touches([]byte(tc.start), []byte(tc.end)); got != tc.want {
			t.Errorf("[%q, %q): %v", tc.start, tc.end, got)
		}
	}
	if o.Applied(3); o.Touches(nil, nil) {
		t.Error("applied effects count")
	}
}
