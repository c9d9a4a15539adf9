package main

import (
	"fmt"

	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/cmd/config"
)

// The JSON of 'hawser recover'.
type (
	recoveryJSON struct {
		ClusterID          uint64             `json:"cluster_id"`
		Ready              bool               `json:"ready"`
		Revision           int64              `json:"revision"`
		ProvenRevision     int64              `json:"proven_revision"`
		ConsistentRevision int64              `json:"consistent_revision"`
		NewestRevision     int64              `json:"newest_revision"`
		CompactedRevision  int64              `json:"compacted_revision"`
		DroppedChanges     int64              `json:"dropped_changes"`
		Keys               int64              `json:"keys"`
		Bytes              int64              `json:"bytes"`
		Leases             int                `json:"leases"`
		UnknownLeases      int                `json:"unknown_leases"`
		MetaDir            string             `json:"meta_dir"`
		MetaCurrent        bool               `json:"meta_current"`
		AbsentMembers      []absentMemberJSON `json:"absent_members"`
		Spans              []recoverySpanJSON `json:"spans"`
		ExposedUsers       []string           `json:"exposed_users"`
		Risks              []riskJSON         `json:"risks"`
		Warnings           []string           `json:"warnings"`
		Created            *createdJSON       `json:"created,omitempty"`
	}
	riskJSON struct {
		Flag     string `json:"flag"`
		Message  string `json:"message"`
		Accepted bool   `json:"accepted"`
	}
	absentMemberJSON struct {
		ID   uint64 `json:"id"`
		Name string `json:"name"`
	}
	recoverySpanJSON struct {
		Start    []byte `json:"start"`
		End      []byte `json:"end"`
		Lost     bool   `json:"lost"`
		Dir      string `json:"dir"`
		RangeID  uint64 `json:"range_id"`
		Resolved int64  `json:"resolved"`
		Limiting bool   `json:"limiting"`
	}
	createdJSON struct {
		DataDir   string `json:"data_dir"`
		ClusterID uint64 `json:"cluster_id"`
		MemberID  uint64 `json:"member_id"`
		Revision  int64  `json:"revision"`
		Ranges    int    `json:"ranges"`
	}
)

func recoveryOf(p *recovery.Plan) recoveryJSON {
	out := recoveryJSON{
		ClusterID: p.ClusterID, Ready: p.Check() == nil, Revision: p.Revision, ProvenRevision: p.Proven,
		ConsistentRevision: p.Consistent, NewestRevision: p.Newest, CompactedRevision: p.Compacted, DroppedChanges: p.Dropped,
		Keys: p.Keys, Bytes: p.Bytes, Leases: p.Leases, UnknownLeases: p.UnknownLeases, MetaDir: p.MetaDir, MetaCurrent: p.MetaCurrent,
		Risks: []riskJSON{}, AbsentMembers: []absentMemberJSON{}, Warnings: notNil(p.Warnings), ExposedUsers: notNil(p.ExposedUsers),
	}
	for _, r := range p.Risks() {
		out.Risks = append(out.Risks, riskJSON{string(r.Flag), r.Message, r.Accepted})
	}
	for _, m := range p.Absent {
		out.AbsentMembers = append(out.AbsentMembers, absentMemberJSON{m.NodeId, m.Name})
	}
	for _, s := range p.Spans {
		out.Spans = append(out.Spans, recoverySpanJSON{notNil(s.Start), notNil(s.End), s.Dir == "", s.Dir, s.RangeID, s.Resolved, s.Limiting})
	}
	return out
}

// printRecoveryPlan prints the spans, and then what is kept, lost and at risk.
func printRecoveryPlan(out *output, p *recovery.Plan) {
	var rows [][]string
	for _, s := range p.Spans {
		row := []string{boundary(s.Start), boundary(s.End), s.Dir, fmt.Sprint(s.RangeID), fmt.Sprint(s.Resolved), "ok"}
		if s.Dir == "" {
			copy(row[2:], []string{"-", "-", "-", "LOST"})
		} else if s.Limiting {
			row[5] = "may be behind"
		}
		rows = append(rows, row)
	}
	out.table([]string{"START", "END", "SOURCE", "RANGE", "RESOLVED", "STATE"}, rows)
	out.line("")
	say := func(format string, args ...any) { out.line("%s", config.PlainText(fmt.Sprintf(format, args...))) }
	if p.Revision < p.Compacted {
		say("No consistent state is left: some ranges are complete up to revision %d, and others are compacted at %d.", p.Consistent, p.Compacted)
	} else {
		say("Kept: the state of cluster %x at revision %d (keys: %d, leases: %d).", p.ClusterID, p.Revision, p.Keys, p.Leases)
	}
	say("Lost: the history before that state.")
	if unseen := p.Dropped - p.LostChanges; unseen > 0 {
		say("Dropped: %d changes that no client saw succeed.", unseen)
	}
	for _, m := range p.Absent {
		say("May be lost: writes that only absent members have, such as %q (%x).", m.Name, m.NodeId)
	}
	if !p.MetaCurrent {
		say("May be outdated: users, roles and leases, which come from %s.", p.MetaDir)
	}
	for _, r := range p.Risks() {
		if r.Accepted {
			say("Accepted risk (--%s): %s.", r.Flag, r.Message)
		} else {
			say("Risk: %v.", r)
		}
	}
	for _, warning := range p.Warnings {
		say("Warning: %s", warning)
	}
}
