package ingest

// Held counts what the writer keeps in memory of an incomplete revision.
func (w *Writer) Held() int { return len(w.open.effects) + len(w.open.waiting) + len(w.open.heads) }
