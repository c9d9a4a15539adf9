package follow

// Held counts what the writer keeps in memory of an incomplete revision.
func (w *Writer) Held() int { return len(w.open.effects) + len(w.open.waiting) + len(w.open.heads) }

// LimitWeight lowers what a revision may weigh. Call it before there is a writer.
func (c *Cluster) LimitWeight(bytes int64) { c.maxWeight = bytes }
