package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// labelsByOrdinal reads labels that are written as ORDINAL:KEY=VALUE.
func labelsByOrdinal(texts []string) (map[int][]string, error) {
	labels := map[int][]string{}
	for _, text := range texts {
		target, label := config.CutLabelTarget(text)
		ordinal, err := strconv.Atoi(target)
		if err != nil || ordinal < 0 {
			return nil, failf(exitUsage, "--label=%s is not of the form ORDINAL:KEY=VALUE", printable(text))
		}
		labels[ordinal] = append(labels[ordinal], label)
		if _, err := placementpb.ParseNodeLabels(labels[ordinal]); err != nil {
			return nil, failf(exitUsage, "--label=%s: %w", printable(text), err)
		}
	}
	return labels, nil
}

// labelMembers gives the pods' members those of their labels that they lack. It accepts no risk.
func (h *hook) labelMembers(ctx context.Context) error {
	p, err := h.set.read(ctx, h.env)
	if err != nil {
		return err
	}
	for _, m := range p.staying {
		missing := slices.DeleteFunc(slices.Clone(h.labels[m.ordinal]), func(label string) bool { return slices.Contains(m.Labels, label) })
		if len(missing) == 0 {
			continue
		}
		_, err := ask(ctx, h.env, (*admin).LabelNode, &adminpb.LabelNodeRequest{NodeId: m.NodeId, Set: missing})
		if risks := risk.Refused(err); risks != nil {
			return rejectedError{failf(exitPrecondition, "labelling %s: %s; run \"hawser node label\" yourself first", m.Name, risks[0].Message)}
		}
		if err != nil {
			return fmt.Errorf("labelling %s: %w", m.Name, err)
		}
	}
	return nil
}
