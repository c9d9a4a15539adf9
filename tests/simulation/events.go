package simulation

import "slices"

// Event is something rare that runs are meant to reach, and how often one did.
type Event struct {
	Name  string
	Count int
}

// Reached returns all events, in the same order for every run.
func (s *Stats) Reached() []Event {
	var events []Event
	add := func(name string, count int) { events = append(events, Event{name, count}) }
	for e, count := range s.Sightings {
		add(sightingNames[e], count)
	}
	for e, count := range s.Writes {
		add(writeEvent(e).String(), count)
	}
	for e, count := range s.Following {
		add("following: "+followEvent(e).String(), count)
	}
	for e, count := range s.Moves {
		add(moveEvent(e).String(), count)
	}
	return slices.Concat(events, s.faultEvents(), s.workEvents())
}

func (s *Stats) faultEvents() []Event {
	return []Event{
		{"lost message", s.FramesLost}, {"repeated message", s.FramesRepeated}, {"late message", s.FramesLate},
		{"one-way partition", s.OneWay}, {"other partition", s.Partitions - s.OneWay}, {"broken connection", s.Broken},
		{"pause", s.Pauses}, {"skewed clock", s.Skewed}, {"blackout", s.Blackouts}, {"planned stop", s.Left},
		{"crash between steps", s.Crashes}, {"crash before a commit", s.CommitCrashes},
		{"crash within an LSM compaction", s.CompactionCrashes}, {"crash within an installation", s.InstallCrashes},
		{"crash that keeps unsynced bytes", s.Kept}, {"crash of a range's leader", s.LeaderCrashes}, {"crash of the sequencer", s.SequencerCrashes},
		{"slow disk", s.SlowDisks}, {"failing disk", s.DiskFaults}, {"wiped disk", s.Wiped}, {"full disk", s.FullDisks},
		{"snapshot that was cut off", s.CutOff}, {"member lost for good", s.Lost},
		{"crash of a proxy", s.Proxies.Crashes}, {"partition of a proxy", s.Proxies.Partitions}, {"pause of a proxy", s.Proxies.Pauses},
		{"replica with a wrong value", s.Divergence.Planted}, {"failed backup", s.Backups.Failed},
	}
}

func (s *Stats) workEvents() []Event {
	return []Event{
		{"installed snapshot", s.Taken}, {"hand-over of a range", s.Transferred}, {"hand-over of the sequencer", s.Departed},
		{"leader moved by the balancer", s.Balanced}, {"quiesced replica", s.Slept},
		{"request through a proxy", s.Proxies.Answered}, {"watch through a proxy", s.Proxies.Events},
		{"remote read", s.RemoteReads}, {"remote read of history", s.RemoteHistory}, {"message of a remote feed", s.Fed},
		{"skip in a remote feed", s.FedSkips}, {"write pressure from a feed", s.FedUnderPressure},
		{"previous version in a feed", s.FedPrevious}, {"previous version in history", s.HistoryPrevious}, {"stalled watch", s.Stalled},
		{"fence", s.Fenced}, {"witness", s.Witnessed}, {"delegated request", s.Delegated}, {"latch out of key order", s.Unordered},
		{"lease that ended with keys", s.Ended}, {"request checked again after an auth change", s.Stale},
		{"split", s.Splits}, {"merge", s.Merges}, {"automatic split under faults", s.AutomaticSplitsUnderFaults},
		{"automatic merge", s.AutomaticMerges}, {"split by load", s.LoadSplits}, {"manual boundary that was kept", s.ManualBoundaries},
		{"added member", s.Added}, {"promoted member", s.Promoted}, {"removed member", s.Removed}, {"removed member that stopped by itself", s.Noticed},
		{"repair of a wrong value", s.Divergence.Repaired}, {"CORRUPT alarm", s.Divergence.Raised}, {"disarmed CORRUPT alarm", s.Divergence.Disarmed},
		{"recovery from a majority", s.Disasters.FromMajority}, {"recovery from a minority", s.Disasters.FromMinority},
		{"recovery that needs consent", s.Disasters.Refused}, {"recovery that drops changes", s.Disasters.Shortened},
		{"recovery that trusts an old disk", s.Disasters.OldDiskTrusted},
		{"recovery that may expose keys", s.Disasters.Exposing}, {"forced promotion that may expose keys", s.Disasters.ExposingPromotions},
		{"full backup", s.Backups.Full}, {"incremental backup", s.Backups.Increments}, {"backup of compacted history", s.Backups.Held},
		{"pruned backup", s.Backups.Deleted}, {"backup continued by another node", s.Backups.Handovers},
	}
}
