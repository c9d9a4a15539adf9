package simulation

import "testing"

const (
	backupSeeds          = 6
	backupSeedsUnderRace = 2
)

func backupOptions(seed uint64) Options {
	o := clusterOptions(seed)
	o.Steps, o.Rare = memberSteps, 3*o.Rare // Backups need time between faults.
	if seed%2 == 0 {
		o = moveOptions(seed)
	}
	o.Backups, o.MaxVersion, o.Wipes = true, 0, false
	return o
}

// TestSimulatedBackups restores every scheduled backup of a cluster that runs under all faults.
func TestSimulatedBackups(t *testing.T) {
	total, whole := simulate(t, backupOptions, backupSeeds, backupSeedsUnderRace)
	s := total.Backups
	t.Logf("%+v", s)
	if whole && min(s.Full, s.Increments, s.Held, s.Deleted, s.Failed, s.Handovers) == 0 {
		t.Errorf("something never happened: %+v", s)
	}
}
