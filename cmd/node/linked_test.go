package node

import "testing"

func TestLinkedNodesAreFew(t *testing.T) {
	for _, tc := range []struct {
		name   string
		self   uint64
		voters []uint64
		needed int // others
	}{
		{"three", 1, []uint64{1, 2, 3}, 1},
		{"four", 1, []uint64{1, 2, 3, 4}, 2},
		{"five", 1, []uint64{1, 2, 3, 4, 5}, 2},
		{"no voter itself", 9, []uint64{1, 2, 3}, 2},
	} {
		linked := map[uint64]bool{77: true} // has no replica of the meta group
		few := func() bool { return areFew(tc.self, tc.voters, func(id uint64) bool { return linked[id] }) }
		var others []uint64
		for _, id := range tc.voters {
			if id != tc.self {
				others = append(others, id)
			}
		}
		for i, id := range others {
			if got, want := few(), i < tc.needed; got != want {
				t.Errorf("%s: with %d others few is %v", tc.name, i, got)
			}
			linked[id] = true
		}
		for i, id := range others {
			linked[id] = false
			if left := len(others) - i - 1; few() != (left < tc.needed) {
				t.Errorf("%s: with %d others left few is %v", tc.name, left, few())
			}
		}
	}
}
