package main

import (
	"fmt"

	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/risk"
)

// recoveryJSON is the JSON of 'hawser recover'.
func recoveryJSON(p *recovery.Plan) object {
	absent := []object{}
	for _, m := range p.Absent {
		absent = append(absent, fields(m, "id=node_id", "name"))
	}
	var spans []object
	for _, s := range p.Spans {
		spans = append(spans, object{
			{"start", notNil(s.Start)}, {"end", notNil(s.End)}, {"lost", s.Dir == ""}, {"dir", s.Dir},
			{"range_id", s.RangeID}, {"resolved", s.Resolved}, {"limiting", s.Limiting},
		})
	}
	risks := each(p.Risks(), func(r risk.Risk) object {
		return object{{"flag", r.Flag}, {"message", r.Message}, {"accepted", r.Accepted}}
	})
	return object{
		{"cluster_id", p.ClusterID}, {"ready", p.Check() == nil}, {"revision", p.Revision}, {"proven_revision", p.Proven},
		{"consistent_revision", p.Consistent}, {"newest_revision", p.Newest}, {"compacted_revision", p.Compacted}, {"dropped_changes", p.Dropped},
		{"keys", p.Keys}, {"bytes", p.Bytes}, {"leases", p.Leases}, {"unknown_leases", p.UnknownLeases}, {"meta_dir", p.MetaDir}, {"meta_current", p.MetaCurrent},
		{"absent_members", absent}, {"spans", spans}, {"exposed_users", notNil(p.ExposedUsers)}, {"risks", risks}, {"warnings", notNil(p.Warnings)},
	}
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
