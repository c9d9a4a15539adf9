package main

import (
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

func nodeLabelCommand(e env) *cobra.Command {
	var r adminpb.LabelNodeRequest
	cmd := &cobra.Command{
		Use:   "label NODE {KEY=VALUE | KEY-}...",
		Short: "Set or remove labels of a node, without a restart",
		Long: `KEY=VALUE sets a label, and KEY- removes one. The zone is the label "zone". A restart keeps these
changes, except for a key whose --label or --zone has changed since the node's previous start.

The command does not wait for the replicas that move; "hawser rule list" shows them.`,
		Example: "  hawser node label n4 pool=events disk-",
		Args:    cobra.MinimumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			return e.labelNode(cmd.Context(), &r, args[0], args[1:])
		},
	}
	cmd.Flags().BoolVar(&r.DryRun, "dry-run", false, "only show what would move")
	addFewerFailuresFlag(cmd, &r.AllowFewerFailures)
	return cmd
}

// labelNode is `node label`. It completes the request of the flags.
func (e env) labelNode(ctx context.Context, r *adminpb.LabelNodeRequest, node string, changes []string) error {
	r.Set, r.Remove = nil, nil // The command runs again after a consent.
	for _, change := range changes {
		if strings.Contains(change, "=") {
			r.Set = append(r.Set, change)
		} else if key, ok := strings.CutSuffix(change, "-"); ok {
			r.Remove = append(r.Remove, key)
		} else {
			return failf(exitUsage, "%.80q is neither KEY=VALUE nor KEY-", change)
		}
	}
	nodes, err := e.nodes(ctx, node)
	if err != nil {
		return err
	}
	r.NodeId = nodes[0]
	preview, err := changePlacement(ctx, e, (*admin).LabelNode, r, `the labels may have changed; check with "hawser node list"`)
	if err != nil {
		return err
	}
	e.out.json(fields(r, "node_id", "set", "removed=remove", "dry_run").with("preview", placementPreviewJSON(preview)))
	printPlacementPreview(&e.out, preview)
	switch {
	case r.DryRun:
		e.out.line("Nothing was changed.")
	case preview.GetCopiedBytes() > 0:
		e.out.line(`Changed the labels of node %s. Follow the moves with "hawser rule list".`, printable(node))
	default:
		e.out.line("Changed the labels of node %s.", printable(node))
	}
	return nil
}

// labelsText is a table's cell with some labels.
func labelsText(labels []string) string { return orDash(strings.Join(labels, ",")) }

// withoutZone leaves out the label for which tables have a column.
func withoutZone(labels []string) []string {
	return slices.DeleteFunc(slices.Clone(labels), func(label string) bool { return strings.HasPrefix(label, placementpb.ZoneLabel+"=") })
}
