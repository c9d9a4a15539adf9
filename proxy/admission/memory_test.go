package admission

import "testing"

func TestPrincipalThatFillsEveryLaneLeavesMemory(t *testing.T) {
	m := memory{limit: 32 << 20}
	lanes := []Lane{BulkWrite, Write, Read}
	for _, l := range lanes {
		for connection := uint64(1); ; connection++ {
			r := ForLease(Client{Principal: "flood", Connection: connection}, l)
			if !m.admits(&r) {
				break
			}
			m.add(&r, r.bytes)
		}
	}
	for _, l := range lanes {
		for i := range 20 {
			r := ForLease(Client{Principal: "quiet"}, l)
			if !m.admits(&r) {
				t.Fatalf("request %d of a quiet principal is rejected in lane %v, with %d bytes held", i, l, m.held)
			}
			m.add(&r, r.bytes)
		}
	}
}
