package integrity

import "testing"

func TestAlarmChangesOncePerFindingAndRepair(t *testing.T) {
	var state alarmState
	for _, step := range []struct {
		name string
		now  findings
		due  bool
	}{
		{"healthy", findings{}, false},
		{"a finding", findings{corrupt: 1}, true},
		{"the same finding", findings{corrupt: 1}, false},
		{"a second finding", findings{corrupt: 2}, true},
		{"one of two is repaired", findings{corrupt: 1, repaired: 1}, false},
		{"a repair and a finding at once", findings{corrupt: 1, repaired: 2}, true},
		{"all are repaired", findings{repaired: 3}, true},
		{"healthy again", findings{repaired: 3}, false},
	} {
		if due := state.due(step.now); due != step.due {
			t.Fatalf("%s: due is %v", step.name, due)
		}
		if step.due {
			state.reported(step.now)
		}
	}
}
