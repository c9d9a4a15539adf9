package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// followStatus is the answer of the `follow` commands, which is also a part of `cluster status`.
type followStatus struct{ *adminpb.FollowStatus }

// state is the phase as users see it.
func (st followStatus) state() string { return adminpb.EnumWord(st.GetPhase(), "FOLLOW_PHASE_") }

func (st followStatus) hasLag() bool {
	return slices.Contains([]string{"following", "promoting", "halted", "stopped"}, st.state())
}

// sourceKind is empty while no source is known.
func (st followStatus) sourceKind() string {
	switch {
	case st.GetSourceIsHawser():
		return "hawser"
	case st.GetSourceClusterId() != 0:
		return "etcd"
	}
	return ""
}

// json has null or an empty value for what does not apply.
func (st followStatus) json() object {
	return object{{"state", st.state()}}.
		and(st, "source=endpoints", "source_cluster_id").
		with("source_kind", st.sourceKind()).
		and(st, "source_version", "forward", "revision", "source_revision").
		with("lag_revisions", nullUnless(st.hasLag(), st.GetLagRevisions())).
		with("lag_seconds", nullUnless(st.hasLag(), float64(st.GetLagMs())/1000)).
		with("load", nullUnless(st.GetLoad() != nil, fields(st.GetLoad(), "stage", "done_bytes", "total_bytes"))).
		and(st, "error", "node_id").
		with("promotion", nullUnless(st.GetPromotion() != nil, promotionJSON(st.GetPromotion()))).
		with("fence_token", tokenText(st.GetFenceToken())).
		and(st, "stale")
}

// stepOf returns the step of a promotion as users see it. There may be none.
func stepOf(p *adminpb.FollowPromotion) string { return adminpb.EnumWord(p.GetStep(), "STEP_") }

func promotionJSON(p *adminpb.FollowPromotion) object {
	return fields(p, "attempt").
		with("step", stepOf(p)).
		and(p, "forced", "error", "fence_remains").
		with("fence_token", tokenText(p.GetFenceToken())).
		and(p, "compared_keys", "source_cluster_id", "revision", "pause_ms").
		with("ended_at", unixMsText(p.GetEndedUnixMs())).
		and(p, "bumped_to", "source_revision").
		with("complete_at", unixMsText(p.GetCompleteUnixMs()))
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

func (st followStatus) sourceText() string {
	kind := "etcd "
	if st.SourceIsHawser {
		kind = "Hawser "
	}
	return fmt.Sprintf("%s cluster %x", strings.TrimSpace(kind+printable(st.SourceVersion)), st.SourceClusterId)
}

// writesText says what becomes of writes. A tenant's move also forwards them while it loads or has halted.
func (st followStatus) writesText(ofTenant bool) string {
	switch {
	case st.state() == "none":
		return "Writes are accepted"
	case st.state() == "promoting":
		return "Writes are held"
	case st.Forward && (st.state() == "following" || ofTenant && st.state() != "stopped"):
		return "Writes are forwarded"
	}
	return "Writes are rejected"
}

func (st followStatus) lagText() string {
	return fmt.Sprintf("%s, %.1f s", risk.Amount(max(0, st.LagRevisions), "revision"), float64(st.LagMs)/1000)
}

// text is the line in `cluster status`.
func (st followStatus) text() string {
	if st.state() == "fenced" {
		return fmt.Sprintf("fenced at revision %d", st.Revision)
	}
	text := st.state() + "; source " + st.sourceText()
	if st.Load != nil {
		return text + "; " + loadText(st.Load)
	}
	if st.hasLag() {
		text += "; lag " + st.lagText()
	}
	return text
}

func loadPercent(l *adminpb.FollowLoad) float64 {
	return min(max(100*float64(l.DoneBytes)/float64(max(l.TotalBytes, 1)), 0), 100)
}

func loadFigures(l *adminpb.FollowLoad) string {
	done := sizeText(uint64(max(l.DoneBytes, 0)))
	if l.TotalBytes <= 0 {
		return done
	}
	return done + " of " + sizeText(uint64(l.TotalBytes))
}

func loadText(l *adminpb.FollowLoad) string {
	if l.TotalBytes <= 0 {
		return printable(l.Stage) + ": " + loadFigures(l)
	}
	return fmt.Sprintf("%s: %.0f%%, %s", printable(l.Stage), loadPercent(l), loadFigures(l))
}

func promotionText(p *adminpb.FollowPromotion) string {
	at := known(unixMsText(p.EndedUnixMs), "", func(t string) string { return " at " + t })
	switch {
	case stepOf(p) == "failed":
		return "failed" + at + ": " + printable(p.Error)
	case stepOf(p) == "done" && p.Forced:
		return fmt.Sprintf("forced%s, from revision %d to %d", at, p.Revision, p.BumpedTo)
	case stepOf(p) == "done":
		return fmt.Sprintf("done%s, at revision %d, with a pause of %d ms", at, p.Revision, p.PauseMs)
	}
	return fmt.Sprintf("%s: %s compared", stepOf(p), risk.Amount(p.ComparedKeys, "key"))
}

func (st followStatus) printText(out *output, ofTenant bool) {
	var rows [][]string
	add := func(name, text string) { rows = append(rows, []string{name, text}) }
	if st.state() != "none" && st.state() != "fenced" && (!ofTenant || st.sourceKind() != "") {
		add("Source", st.sourceText()+" at "+printable(strings.Join(st.Endpoints, ",")))
	}
	add("Writes", strings.TrimPrefix(st.writesText(ofTenant), "Writes are "))
	add("Revision", strconv.FormatInt(st.Revision, 10))
	if st.hasLag() && (!ofTenant || st.state() != "stopped") {
		add("Lag", st.lagText())
	}
	if st.Load != nil {
		add("Load", loadText(st.Load))
	}
	if st.FenceToken != 0 {
		add("Fence", "set by a promotion, with token "+tokenText(st.FenceToken))
	}
	if st.Promotion != nil {
		add("Promotion", promotionText(st.Promotion))
	}
	if st.Error != "" {
		add("Error", printable(st.Error))
	}
	out.table([]string{"State", st.state()}, rows)
	if st.Promotion.GetFenceRemains() {
		out.line("\n%s", fenceAdvice(st))
	}
	if st.Stale {
		out.line("\nThis server has no quorum, so this is the last state that it has seen.")
	}
}
