package main

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// outputFormat is --output. It checks itself when the flag is parsed.
type outputFormat string

const (
	outputTable outputFormat = "table"
	outputJSON  outputFormat = "json"
)

func (f *outputFormat) String() string { return string(*f) }
func (f *outputFormat) Type() string   { return "table|json" }
func (f *outputFormat) Set(s string) error {
	switch v := outputFormat(s); v {
	case outputTable, outputJSON:
		*f = v
		return nil
	}
	return fmt.Errorf("must be table or json")
}

func (f *outputFormat) addFlag(cmd *cobra.Command) {
	*f = outputTable
	cmd.Flags().VarP(f, "output", "o", "output format")
}

// The JSON of the commands. Keys are base64, as in etcdctl's JSON.
type (
	rangeJSON struct {
		ID                uint64        `json:"id"`
		Start             []byte        `json:"start"`
		End               []byte        `json:"end"`
		Epoch             uint64        `json:"epoch"`
		ReplicaSetVersion uint64        `json:"replica_set_version"`
		Replicas          []replicaJSON `json:"replicas"`
	}
	replicaJSON struct {
		NodeID    uint64 `json:"node_id"`
		ReplicaID uint64 `json:"replica_id"`
		Learner   bool   `json:"learner,omitempty"`
	}
	rangeInfoJSON struct {
		rangeJSON
		Active           bool   `json:"active"`
		LiveKeys         int64  `json:"live_keys"`
		ApproximateBytes uint64 `json:"approximate_bytes"`
		Resolved         int64  `json:"resolved"`
		Damaged          bool   `json:"damaged,omitempty"`
		// LeaderNodeID is 0 if nobody is known to lead the range.
		LeaderNodeID uint64 `json:"leader_node_id,omitempty"`
		// FiguresNodeID is the node whose replica the figures describe, 0 if none answered.
		FiguresNodeID uint64 `json:"figures_node_id"`
		// Scrubbed is the time since which all its keys have passed a check, or null.
		Scrubbed *string `json:"scrubbed"`
	}
	raftJSON struct {
		Term            uint64 `json:"term"`
		LeaderReplicaID uint64 `json:"leader_replica_id"`
		CommitIndex     uint64 `json:"commit_index"`
		AppliedIndex    uint64 `json:"applied_index"`
		FirstIndex      uint64 `json:"first_index"`
		LastIndex       uint64 `json:"last_index"`
		Queued          uint64 `json:"queued"`
		Latches         uint64 `json:"latches"`
	}
	listJSON struct {
		Revision int64           `json:"revision"`
		Ranges   []rangeInfoJSON `json:"ranges"`
	}
	describeJSON struct {
		Range rangeInfoJSON `json:"range"`
		// Raft is null while the replica is not loaded.
		Raft *raftJSON `json:"raft"`
	}
	splitJSON struct {
		Left  rangeJSON `json:"left"`
		Right rangeJSON `json:"right"`
	}
	splitsJSON struct {
		Splits []splitJSON `json:"splits"`
		// Existing are the keys that were boundaries already.
		Existing [][]byte `json:"existing"`
	}
)

func rangeOf(d *rangepb.RangeDescriptor) rangeJSON {
	r := rangeJSON{
		ID: d.GetRangeId(), Start: notNil(d.GetStart()), End: notNil(d.GetEnd()), Epoch: d.GetEpoch(),
		ReplicaSetVersion: d.GetReplicaSetVersion(), Replicas: []replicaJSON{},
	}
	for _, replica := range d.GetReplicas() {
		r.Replicas = append(r.Replicas, replicaJSON{NodeID: replica.GetNodeId(), ReplicaID: replica.GetReplicaId(), Learner: replica.GetLearner()})
	}
	return r
}

func rangeInfoOf(i *adminpb.RangeInfo) rangeInfoJSON {
	return rangeInfoJSON{
		rangeJSON: rangeOf(i.GetDesc()), Active: i.GetActive(), LiveKeys: i.GetLiveKeys(),
		ApproximateBytes: i.GetApproximateBytes(), Resolved: i.GetResolved(), Damaged: i.GetDamaged(), LeaderNodeID: i.GetLeaderNodeId(),
		FiguresNodeID: i.GetFiguresNodeId(), Scrubbed: passTime(i.GetScrubbedUnixMs()),
	}
}

// notNil makes an empty key "" in JSON, not null.
func notNil(b []byte) []byte {
	if b == nil {
		return []byte{}
	}
	return b
}

// writeJSON also escapes the characters beyond ASCII that could control a terminal, which JSON
// allows in strings.
func writeJSON(w io.Writer, v any) error {
	encoded, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	text := make([]byte, 0, len(encoded)+1)
	for _, r := range string(encoded) {
		if r == '\n' || strconv.IsPrint(r) {
			text = utf8.AppendRune(text, r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			text = fmt.Appendf(text, `\u%04x`, unit)
		}
	}
	_, err = w.Write(append(text, '\n'))
	return err
}

// writeTable prints rows under a header, in columns.
func writeTable(w io.Writer, header []string, rows [][]string) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, row := range append([][]string{header}, rows...) {
		row = slices.Clone(row)
		for i, cell := range row {
			// Members choose their own names and URLs, which must not control the terminal.
			if strings.ContainsFunc(cell, func(r rune) bool { return !strconv.IsPrint(r) }) {
				row[i] = strconv.Quote(cell)
			}
		}
		if _, err := fmt.Fprintln(t, strings.Join(row, "\t")); err != nil {
			return err
		}
	}
	return t.Flush()
}

// boundary prints an end of a span, in short if it is long. It is quoted, so no key
// looks like the "-" of the end of the keyspace.
func boundary(key []byte) string {
	if len(key) == 0 {
		return "-"
	}
	return adminpb.KeyText(key)
}

func replicaList(replicas []replicaJSON) string {
	texts := make([]string, len(replicas))
	for i, r := range replicas {
		texts[i] = fmt.Sprintf("%d@%x", r.ReplicaID, r.NodeID)
		if r.Learner {
			texts[i] += "(learner)"
		}
	}
	return strings.Join(texts, ",")
}

var rangeHeader = []string{"ID", "START", "END", "EPOCH", "ACTIVE", "KEYS", "BYTES", "RESOLVED", "LEADER", "REPLICAS", "SCRUBBED"}

// rangeRow has no figures if no node supplied any. Earlier releases do not name that node, and
// have figures only for the replicas of the node that was asked.
func rangeRow(r rangeInfoJSON, asked uint64, names map[uint64]string) []string {
	active, keys, bytes, resolved, leader := "-", "-", "-", "-", "-"
	if r.FiguresNodeID != 0 || slices.ContainsFunc(r.Replicas, func(replica replicaJSON) bool { return replica.NodeID == asked }) {
		active = strconv.FormatBool(r.Active)
		keys, bytes, resolved = strconv.FormatInt(r.LiveKeys, 10), strconv.FormatUint(r.ApproximateBytes, 10), strconv.FormatInt(r.Resolved, 10)
	}
	if r.Damaged {
		active = "damaged"
	}
	if r.LeaderNodeID != 0 {
		leader = nodeName(r.LeaderNodeID, names)
	}
	replicas := make([]string, len(r.Replicas))
	for i, replica := range r.Replicas {
		replicas[i] = nodeName(replica.NodeID, names)
		if replica.Learner {
			replicas[i] += "(learner)"
		}
	}
	return []string{
		strconv.FormatUint(r.ID, 10), boundary(r.Start), boundary(r.End), strconv.FormatUint(r.Epoch, 10),
		active, keys, bytes, resolved, leader, strings.Join(replicas, ","), r.scrubbedText(),
	}
}
