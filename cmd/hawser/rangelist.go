package main

import (
	"cmp"
	"slices"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// rangeOrders are the values of --sort. Figures descend, and equal ranges stay in key order.
var rangeOrders = map[string]func(a, b *adminpb.RangeInfo) int{
	"key":    func(_, _ *adminpb.RangeInfo) int { return 0 },
	"reads":  func(a, b *adminpb.RangeInfo) int { return cmp.Compare(b.GetReadsPerSecond(), a.GetReadsPerSecond()) },
	"writes": func(a, b *adminpb.RangeInfo) int { return cmp.Compare(b.GetWritesPerSecond(), a.GetWritesPerSecond()) },
	"bytes":  func(a, b *adminpb.RangeInfo) int { return cmp.Compare(b.ApproximateBytes, a.ApproximateBytes) },
	"rule":   func(a, b *adminpb.RangeInfo) int { return cmp.Compare(a.Rule, b.Rule) },
}

func rangeListCommand(e env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the ranges with their load, or find those of a key or a prefix",
		Example: `  hawser range list --prefix /registry/events/
  hawser range list --sort writes | head`,
	}
	key := e.addRangeKey(cmd, "list only the range that holds this key", nil)
	prefix := cmd.Flags().String("prefix", "", "list only the ranges that hold keys with this prefix")
	order := "key"
	cmd.Flags().Var(choice(&order, "key", "reads", "writes", "bytes", "rule"), "sort", "order of the ranges; the largest figure comes first")
	cmd.Args = cobra.MatchAll(cobra.NoArgs, cmd.Args)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		start, err := e.decodeKey(*prefix)
		span := rangepb.PrefixSpan(start)
		switch {
		case key.isSet() && cmd.Flags().Changed("prefix"):
			return failf(exitUsage, "--key and --prefix exclude each other")
		case key.isSet():
			span, err = key.span()
		}
		if err != nil {
			return err
		}
		list, err := e.rangesOver(cmd.Context(), span)
		if err != nil {
			return err
		}
		slices.SortStableFunc(list.Ranges, rangeOrders[order])
		e.out.json(fields(list, "revision").with("ranges", each(list.Ranges, rangeInfoJSON)))
		e.printRangeTable(list)
		return nil
	}
	return cmd
}

func (e env) printRangeTable(list *adminpb.ListRangesResponse) {
	e.out.table(rangeHeader, each(list.Ranges, func(r *adminpb.RangeInfo) []string { return rangeRow(r, list.Nodes) }))
}
