package integrity

import "testing"

// The hold has no gap from the installation of a snapshot until its replica has applied
// everything that is forgotten.
func TestCompactionWaitsForANewReplica(t *testing.T) {
	listed, arriving, complete := false, 0, true
	r := &newReplicas{
		settled: func(uint64) bool { return listed }, arriving: func() int { return arriving }, complete: func() bool { return complete },
	}
	var installed func()
	for _, step := range []struct {
		name string
		do   func()
		hold bool
	}{
		{"no new replica", func() {}, false},
		{"installing", func() { installed = r.install(7) }, true},
		{"installed before its cut", func() { installed() }, true},
		{"listed and behind", func() { listed, arriving = true, 1 }, true},
		{"an old deletion is pending", func() { arriving, complete = 0, false }, true},
		{"caught up", func() { complete = true }, false},
		{"an ordinary lag", func() { complete = false }, false},
		{"found at startup", func() { r.add(7) }, true},
	} {
		if step.do(); r.hold() != step.hold {
			t.Errorf("%s: hold is %v", step.name, !step.hold)
		}
	}
}
