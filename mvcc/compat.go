package mvcc

// TendKnown does nothing and reports that it is done.
//
// Deprecated: the store has no key filter to fill.
func (s *Store) TendKnown(maxKeys int) (done bool, err error) { return true, nil }
