package simulation

import "testing"

const (
	disasterSeeds          = 8
	disasterSeedsUnderRace = 2
)

func disasterOptions(seed uint64) Options {
	o := clusterOptions(seed)
	o.Disasters, o.Wipes, o.Merges = 10, false, seed%2 == 0
	// Nobody writes to the last range, and logs are short. So only the marks show that it does not lag.
	o.Boundaries, o.KeepEntries, o.MaxLogBytes = [][]byte{keyAt(8), keyAt(16), []byte("m")}, 4, 1
	o.Rare *= 2
	return o
}

// TestSimulatedRecovery recovers clusters from some disks of one that runs under all faults.
func TestSimulatedRecovery(t *testing.T) {
	s, whole := simulate(t, disasterOptions, disasterSeeds, disasterSeedsUnderRace)
	t.Logf("%+v", s.Disasters)
	// Each seed ends with a recovery from a minority at rest.
	if whole && (s.Disasters.FromMajority == 0 || s.Disasters.FromMinority <= s.Steps/clusterSteps) {
		t.Errorf("under faults, no majority or no minority was recovered: %+v", s.Disasters)
	}
}
