package ingest

import (
	"cmp"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Held counts what the writer keeps in memory of an incomplete revision.
func (w *Writer) Held() int { return len(w.open.effects) + len(w.open.waiting) + len(w.open.heads) }

// LimitWeight lowers what a revision may weigh. Call it before there is a writer.
func (c *Cluster) LimitWeight(bytes int64) { c.maxWeight = bytes }

// Compact, MarkIncomplete and SetAuth send an ingest with that one part.
func (w *Writer) Compact(t *background.Task, revision int64) error {
	return w.Ingest(t, &placementpb.Ingest{Compact: revision})
}

func (w *Writer) MarkIncomplete(t *background.Task, until int64) error {
	return w.Ingest(t, &placementpb.Ingest{IncompleteUntil: until})
}

func (w *Writer) SetAuth(t *background.Task, users *placementpb.AuthSnapshot) error {
	return w.Ingest(t, &placementpb.Ingest{Auth: cmp.Or(users, new(placementpb.AuthSnapshot))})
}
