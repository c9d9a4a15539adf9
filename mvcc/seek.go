package mvcc

// SeekKeys visits the first key of [start, end) that has any version. visit returns a greater key
// to continue from, or nil to stop. deleted says that the newest version is a tombstone. The key
// is valid only during the call.
func (s *Store) SeekKeys(start, end []byte, visit func(key []byte, deleted bool) (next []byte)) error {
	return s.reader.withSpan(start, end, func(c *cursor) (err error) {
		var r row
		var key []byte
		for ok := c.it.First(); c.onVersion(ok, &r); ok = c.it.SeekGE(c.seek) {
			if key, err = appendUserKey(key[:0], r.prefix); err != nil {
				return err
			}
			next := visit(key, c.isTombstone())
			if next == nil {
				return nil
			}
			c.seek = appendVersionPrefix(c.seek[:0], next)
		}
		return c.scanError()
	})
}
