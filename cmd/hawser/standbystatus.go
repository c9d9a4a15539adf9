package main

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// The JSON of the `follow` commands, which is also a part of `cluster status`. What does not apply
// is null or empty.
type (
	followStatusJSON struct {
		State           string          `json:"state"`
		Source          []string        `json:"source"`
		SourceClusterID uint64          `json:"source_cluster_id"`
		SourceKind      string          `json:"source_kind"`
		SourceVersion   string          `json:"source_version"`
		Forward         bool            `json:"forward"`
		Revision        int64           `json:"revision"`
		SourceRevision  int64           `json:"source_revision"`
		LagRevisions    *int64          `json:"lag_revisions"`
		LagSeconds      *float64        `json:"lag_seconds"`
		Load            *followLoadJSON `json:"load"`
		Error           string          `json:"error"`
		NodeID          uint64          `json:"node_id"`
		Promotion       *promotionJSON  `json:"promotion"`
		FenceToken      string          `json:"fence_token"`
		Stale           bool            `json:"stale"`
		// ofTenant is set for a move, which also forwards while it loads or has halted.
		ofTenant bool
	}
	followLoadJSON struct {
		Stage      string `json:"stage"`
		DoneBytes  int64  `json:"done_bytes"`
		TotalBytes int64  `json:"total_bytes"`
	}
	promotionJSON struct {
		Attempt         uint64  `json:"attempt"`
		Step            string  `json:"step"`
		Forced          bool    `json:"forced"`
		Error           string  `json:"error"`
		FenceRemains    bool    `json:"fence_remains"`
		FenceToken      string  `json:"fence_token"`
		ComparedKeys    int64   `json:"compared_keys"`
		SourceClusterID uint64  `json:"source_cluster_id"`
		Revision        int64   `json:"revision"`
		PauseMs         int64   `json:"pause_ms"`
		EndedAt         *string `json:"ended_at"`
		BumpedTo        int64   `json:"bumped_to"`
		SourceRevision  int64   `json:"source_revision"`
		CompleteAt      *string `json:"complete_at"`
	}
)

func followStatusOf(s *adminpb.FollowStatus) followStatusJSON {
	st := followStatusJSON{
		State: adminpb.EnumWord(s.Phase, "FOLLOW_PHASE_"), Source: notNil(s.Endpoints), SourceClusterID: s.SourceClusterId, SourceVersion: s.SourceVersion,
		Forward: s.Forward, Revision: s.Revision, SourceRevision: s.SourceRevision, Error: s.Error, NodeID: s.NodeId,
		FenceToken: tokenText(s.FenceToken), Stale: s.Stale,
	}
	if s.SourceIsHawser {
		st.SourceKind = "hawser"
	} else if s.SourceClusterId != 0 {
		st.SourceKind = "etcd"
	}
	switch st.State {
	case "following", "promoting", "halted", "stopped":
		st.LagRevisions, st.LagSeconds = &s.LagRevisions, new(float64(s.LagMs)/1000)
	}
	if l := s.Load; l != nil {
		st.Load = &followLoadJSON{l.Stage, l.DoneBytes, l.TotalBytes}
	}
	if p := s.Promotion; p != nil {
		st.Promotion = &promotionJSON{
			Attempt: p.Attempt, Step: adminpb.EnumWord(p.Step, "STEP_"), Forced: p.Forced, Error: p.Error, FenceRemains: p.FenceRemains,
			FenceToken: tokenText(p.FenceToken), ComparedKeys: p.ComparedKeys, SourceClusterID: p.SourceClusterId, Revision: p.Revision,
			PauseMs: p.PauseMs, EndedAt: unixMsText(p.EndedUnixMs), BumpedTo: p.BumpedTo, SourceRevision: p.SourceRevision,
			CompleteAt: unixMsText(p.CompleteUnixMs),
		}
	}
	return st
}

// tokenText is decimal, as in the server's errors and in etcdctl's list of alarms.
func tokenText(token uint64) string {
	if token == 0 {
		return ""
	}
	return decimal(token)
}

// unixMsText returns nil for "never".
func unixMsText(ms int64) *string {
	if ms == 0 {
		return nil
	}
	return new(timeText(time.UnixMilli(ms)))
}

func (st followStatusJSON) sourceText() string {
	kind := "etcd "
	if st.SourceKind == "hawser" {
		kind = "Hawser "
	}
	return fmt.Sprintf("%s cluster %x", strings.TrimSpace(kind+printable(st.SourceVersion)), st.SourceClusterID)
}

func (st followStatusJSON) writesText() string {
	switch {
	case st.State == "none":
		return "Writes are accepted"
	case st.State == "promoting":
		return "Writes are held"
	case st.Forward && (st.State == "following" || st.ofTenant && st.State != "stopped"):
		return "Writes are forwarded"
	}
	return "Writes are rejected"
}

func (st followStatusJSON) lagText() string {
	return fmt.Sprintf("%s, %.1f s", risk.Amount(max(0, *st.LagRevisions), "revision"), *st.LagSeconds)
}

// text is the line in `cluster status`.
func (st followStatusJSON) text() string {
	if st.State == "fenced" {
		return fmt.Sprintf("fenced at revision %d", st.Revision)
	}
	text := st.State + "; source " + st.sourceText()
	if st.Load != nil {
		return text + "; " + st.Load.text()
	}
	if st.LagRevisions != nil {
		text += "; lag " + st.lagText()
	}
	return text
}

func (l *followLoadJSON) percent() float64 {
	return min(max(100*float64(l.DoneBytes)/float64(max(l.TotalBytes, 1)), 0), 100)
}

func (l *followLoadJSON) figures() string {
	done := sizeText(uint64(max(l.DoneBytes, 0)))
	if l.TotalBytes <= 0 {
		return done
	}
	return done + " of " + sizeText(uint64(l.TotalBytes))
}

func (l *followLoadJSON) text() string {
	if l.TotalBytes <= 0 {
		return printable(l.Stage) + ": " + l.figures()
	}
	return fmt.Sprintf("%s: %.0f%%, %s", printable(l.Stage), l.percent(), l.figures())
}

func (p *promotionJSON) text() string {
	at := known(p.EndedAt, "", func(t string) string { return " at " + t })
	switch {
	case p.Step == "failed":
		return "failed" + at + ": " + printable(p.Error)
	case p.Step == "done" && p.Forced:
		return fmt.Sprintf("forced%s, from revision %d to %d", at, p.Revision, p.BumpedTo)
	case p.Step == "done":
		return fmt.Sprintf("done%s, at revision %d, with a pause of %d ms", at, p.Revision, p.PauseMs)
	}
	return fmt.Sprintf("%s: %s compared", p.Step, risk.Amount(p.ComparedKeys, "key"))
}

func (st followStatusJSON) printText(out *output) {
	var rows [][]string
	add := func(name, text string) { rows = append(rows, []string{name, text}) }
	if st.State != "none" && st.State != "fenced" && (!st.ofTenant || st.SourceKind != "") {
		add("Source", st.sourceText()+" at "+printable(strings.Join(st.Source, ",")))
	}
	add("Writes", strings.TrimPrefix(st.writesText(), "Writes are "))
	add("Revision", strconv.FormatInt(st.Revision, 10))
	if st.LagRevisions != nil && (!st.ofTenant || st.State != "stopped") {
		add("Lag", st.lagText())
	}
	if st.Load != nil {
		add("Load", st.Load.text())
	}
	if st.FenceToken != "" {
		add("Fence", "set by a promotion, with token "+st.FenceToken)
	}
	if st.Promotion != nil {
		add("Promotion", st.Promotion.text())
	}
	if st.Error != "" {
		add("Error", printable(st.Error))
	}
	out.table([]string{"State", st.State}, rows)
	if st.Promotion != nil && st.Promotion.FenceRemains {
		out.line("\n%s", fenceAdvice(st))
	}
	if st.Stale {
		out.line("\nThis server has no quorum, so this is the last state that it has seen.")
	}
}
