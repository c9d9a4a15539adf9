package simulation

import (
	"fmt"
	"time"
)

// Stats says what happened in a run.
type Stats struct {
	Steps, Crashes, CommitCrashes, DiskFaults, FullDisks int
	// Kept are the crashes that kept something that was not synced.
	Kept int
	// Compacted are the flushes and compactions of the engine, CompactionCrashes the
	// crashes within one.
	Compacted, CompactionCrashes int
	Splits, Compactions          int
	Answered, Refused, Unknown   int
	Events, Watches              int
	Revision                     int64
	// Of several nodes. Partitions, some of one direction, Broken connections, Pauses;
	// Spoken messages arrived over connections. Frames of Raft messages were sent, lost, repeated and late.
	Partitions, OneWay, Broken, Pauses, Spoken     int
	Frames, FramesLost, FramesRepeated, FramesLate int
	// Snapshots were sent, Taken of them installed or not needed any more; InstallCrashes
	// came within the installation of one.
	Snapshots, Taken, InstallCrashes int
	// CutOff snapshots ended after some rows.
	CutOff int
	// Transferred counts the finished transfers of range leaders.
	Transferred int
	// Balanced leaders were moved to even out the nodes. Left nodes handed over before they stopped.
	Balanced, Left int
	// RemoteReads and RemoteHistory are reads served for other nodes, Fed the messages of their feeds.
	RemoteReads, RemoteHistory, Fed int
	// FedSkips are the messages of feeds that left events to history, and FedUnderPressure those of a
	// range whose feeds caused write pressure.
	FedSkips, FedUnderPressure int
	// FedPrevious and HistoryPrevious are the previous versions that feeds and remote history carried.
	FedPrevious, HistoryPrevious int
	// Departed is how often the sequencer left on request.
	Departed int
	// Fenced counts the polls of new sequencers' fences, and Witnessed the answers to probes.
	// Delegated requests ran on another node. Unordered latches were requested all at once.
	Fenced, Witnessed, Delegated, Unordered int
	// Stalled watch streams were ended by their node.
	Stalled int
	// SequencerCrashes hit the node of the sequencer, LeaderCrashes one that led a range.
	SequencerCrashes, LeaderCrashes int
	// Wiped nodes lost their disks; TurnedAway of them were refused when they came back.
	Wiped, TurnedAway int
	// Members were Added, Promoted and Removed. Lost ones died for good before their removal.
	Added, Promoted, Removed, Lost int
	// Noticed counts the removed members that stopped by themselves.
	Noticed int
	Proxies ProxyStats
	// Sightings counts the rare states of the protocol and of outages.
	Sightings [sightingCount]int
	// Cues says what has become of each kind of cue, by its name.
	Cues map[string]CueCount
	// Served has the uses that servers have served, with their roles.
	Served map[Pair]bool
	// Merges were announced by cuts.
	Merges int
	// The planner ordered AutomaticSplitsUnderFaults and AutomaticMerges. ManualBoundaries were found to have stayed.
	AutomaticSplitsUnderFaults, AutomaticMerges, ManualBoundaries int
	// Moves counts the events of moves and repairs.
	Moves [moveEvents]int
	// Writes counts the events of the write path, and LoadSplits the automatic splits by load.
	Writes     writeCounts
	LoadSplits int
	Divergence DivergenceStats
	Disasters  DisasterStats
	Backups    BackupStats
	Following  followCounts
	// Skewed clocks had another rate than the first node's.
	Skewed int
	// Blackouts of all nodes, and SlowDisks, which ended no sync for a while.
	Blackouts, SlowDisks int
	// Leases were granted, Ended of them with keys.
	Leases, Ended int
	// Stale requests were checked anew because of an auth change.
	Stale int
	// Slept is how often a replica left the memory because nobody needed it.
	Slept int
	// Virtual is how long the run took on its timeline, Rest the longest time that the
	// world took to come to rest.
	Virtual, Rest time.Duration
	// Trace is a hash of everything that was decided and answered: two runs of
	// one seed have the same.
	Trace uint64
}

func (s Stats) String() string {
	return fmt.Sprintf("%d steps, %v of virtual time, revision %d, %d answered, %d refused, %d unknown, trace %016x",
		s.Steps, s.Virtual.Round(time.Millisecond), s.Revision, s.Answered, s.Refused, s.Unknown, s.Trace)
}
