package membership

// Prefers reports whether the rule of a key wants a node to lead. The meta group's key is nil.
func (m *View) Prefers(key []byte, node uint64) bool {
	list := m.List()
	rule := list.Rules().For(key)
	return !rule.HasLabels() || rule.Prefers(list.Get(node))
}
