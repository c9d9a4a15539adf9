package main

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
)

// smallConstants has, by file and name, the values that constants of the product get in the explorer's
// build. A small world would never cross the shipped ones. No answer may depend on any of them. The
// thresholds that a node's configuration has are drawn by each seed instead.
var smallConstants = map[string]map[string]string{
	"proxy/router/latches.go":          {"orderedRanges": "2", "latchesAtOnce": "3"},
	"mvcc/compaction_hashes.go":        {"compactionHashStep": "8"},
	"mvcc/compaction_pass.go":          {"maxWindowKeyBytes": "256"},
	"mvcc/counts/count.go":             {"sumPages": "2"},
	"mvcc/counts/history.go":           {"blockEntries": "4"},
	"mvcc/counts/index.go":             {"maxPendingChanges": "16"},
	"mvcc/counts/parts.go":             {"maxRunLists": "2"},
	"mvcc/counts/rebuild.go":           {"rebuildBatchRuns": "2"},
	"mvcc/counts/recount.go":           {"cutAheadRuns": "2"},
	"mvcc/cursor.go":                   {"maxArenaRows": "4"},
	"mvcc/evaluate.go":                 {"maxSearchedEffects": "3"},
	"mvcc/heads.go":                    {"maxHeadSteps": "3"},
	"mvcc/overlay.go":                  {"minSortedEffects, maxSortedWrites": "3, 2"},
	"mvcc/prefetch.go":                 {"minGapReads": "3", "maxColdReads": "6"},
	"mvcc/recent_prior.go":             {"maxLinks": "2"},
	"mvcc/replace.go":                  {"replaceBatchBytes": "256"},
	"mvcc/tombstones.go":               {"minHiddenRows": "4"},
	"placement/client/panel.go":        {"panelProbes": "16"},
	"placement/sequencer/proposals.go": {"maxJoined": "4", "maxReports": "2", "maxOvertaken": "2"},
	"placement/sequencer/recent.go":    {"marksAtOnce": "2"},
	"placement/sequencer/sharedtxn.go": {"maxSharedRanges": "5"},
	"placement/sequencer/words.go":     {"grantsAtOnce": "2"},
	"proxy/keyspace/cutscope.go":       {"wholeCutTimeouts": "0"},
	"proxy/remote/history.go":          {"maxHistoryPieces": "3", "windowBytes, maxPagesInFlight": "256, 6"},
	"proxy/remote/view.go":             {"pointsAtOnce": "3"},
	"proxy/router/leasekeys.go":        {"leaseLookupsAtOnce": "3", "firstLeaseKeys": "3"},
	"proxy/router/read.go":             {"nudgesAtOnce": "2"},
	"proxy/router/revoke.go":           {"leaseKeysAtOnce": "5"},
	"proxy/watch/buffer.go":            {"pageSlots": "4"},
	"proxy/watch/matcher.go":           {"mostLengths": "1"},
	"proxy/watch/scan.go":              {"runBytes": "1 << 10"},
	"proxy/watch/stopped.go":           {"stoppedAfter": "1"},
	"range/host/sweeper.go":            {"sweepStepRows": "16"},
	"range/raftgroup/coalesce.go":      {"maxJoinedBytes": "512"},
	"range/raftgroup/group.go":         {"maxSizePerMsg": "2 << 10", "maxCommittedSize": "8 << 10"},
	"range/raftgroup/resend.go":        {"largeEntryBytes": "512"},
	"range/raftlog/long.go":            {"maxLoadedBytes": "256", "sizeSamples": "4", "maxPointDeletes": "8"},
	"range/raftlog/stage.go":           {"maxIdleTail": "4"},
	"range/remote/events.go":           {"maxWalkedRows": "32"},
	"range/remote/feedpieces.go":       {"pieceBytes": "1 << 10", "maxRevisionBytes": "8 << 10", "maxFedPreviousBytes": "512"},
	"range/remote/server.go":           {"maxLeaseKeys": "4"},
	"range/replica/conflicts.go":       {"minSortedSpans, maxSortedRequests": "3, 2"},
	"range/snapshot/index.go":          {"batchBytes": "256"},
	"range/store/heartbeats.go":        {"crowdedGroups": "4"},
	"range/replica/work.go":            {"maxTurnBytes": "128 << 10"},
}

// withSmallConstants adds smallConstants to some changed files of the module at root.
func withSmallConstants(changed map[string]string, root string) (map[string]string, error) {
	files := map[string]string{}
	maps.Copy(files, changed)
	for file, values := range smallConstants {
		if _, ok := files[file]; !ok {
			content, err := os.ReadFile(filepath.Join(root, file))
			if err != nil {
				return nil, err
			}
			files[file] = string(content)
		}
		for name, value := range values {
			declaration := regexp.MustCompile(`(?m)^((?:\t|\t?const )` + name + ` += )[0-9][0-9_ <,]*`)
			if !declaration.MatchString(files[file]) {
				return nil, fmt.Errorf("%s does not declare the constant %s; update smallConstants", file, name)
			}
			files[file] = declaration.ReplaceAllString(files[file], "${1}"+value)
		}
	}
	return files, nil
}
