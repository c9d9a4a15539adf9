package main

import (
	"context"
	"slices"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// changePlacement changes rules or labels, and returns the preview. If the result is ambiguous, the error ends with advice.
func changePlacement[Req any](ctx context.Context, e env, method adminCall[Req, *adminpb.PlacementChange], req Req, advice string) (*adminpb.PlacementPreview, error) {
	var change *adminpb.PlacementChange
	err := e.conn.change(ctx, func(ctx context.Context, srv *admin) (err error) {
		change, err = method(srv, ctx, req)
		return err
	}, advice)
	return change.GetPreview(), err
}

func placementPreviewJSON(p *adminpb.PlacementPreview) object {
	node := func(n *adminpb.NodeData) object {
		return fields(n, "id=node_id", "name", "bytes_before", "bytes_after")
	}
	return fields(p, "copied_bytes").
		with("failures_survived_before", fields(p.GetBefore(), "nodes", "zones")).
		with("failures_survived_after", fields(p.GetAfter(), "nodes", "zones")).
		with("nodes", each(p.GetNodes(), node)).
		with("risks", each(p.GetRisks(), func(r *adminpb.PlacementRisk) object { return fields(r, "flag", "message") }))
}

// printPlacementPreview says how much a request copies, what it leaves on the nodes whose data changes, and what survives.
func printPlacementPreview(out *output, p *adminpb.PlacementPreview) {
	zoned := p.GetBefore().GetZones()+p.GetAfter().GetZones() > 0
	survived := func(f *adminpb.FailuresSurvived) string {
		text := risk.Amount(f.GetNodes(), "node failure")
		if zoned {
			text += " or " + risk.Amount(f.GetZones(), "zone failure")
		}
		return text
	}
	survives := survived(p.GetAfter())
	if before := survived(p.GetBefore()); before != survives {
		survives += " (before: " + before + ")"
	}
	out.table([]string{"To copy", sizeText(p.GetCopiedBytes())}, [][]string{{"Survives", survives}})
	changed := slices.DeleteFunc(slices.Clone(p.GetNodes()), func(n *adminpb.NodeData) bool { return n.BytesBefore == n.BytesAfter })
	if len(changed) > 0 {
		names := map[uint64]string{}
		for _, n := range p.Nodes {
			names[n.NodeId] = n.Name
		}
		out.line("")
		out.table([]string{"NODE", "DATA BEFORE", "DATA AFTER"}, each(changed, func(n *adminpb.NodeData) []string {
			return []string{nodeName(n.NodeId, names), sizeText(n.BytesBefore), sizeText(n.BytesAfter)}
		}))
	}
	out.line("")
	for _, r := range p.GetRisks() {
		out.line("Without --dry-run, this is refused: %s.", printable(risk.Risk{Flag: risk.Flag(r.Flag), Message: r.Message}.String()))
	}
}
