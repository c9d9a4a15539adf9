package outline

import "testing"

func TestOutlineIsWholeOrAbandoned(t *testing.T) {
	for _, c := range []struct {
		rows, valueBytes int
		complete         bool
	}{{100, 0, true}, {10_000, 256, false}, {10_000, 4096, true}, {maxBytes / 100, 4096, false}} {
		var o Outline
		key, value, visited := make([]byte, 100), make([]byte, c.valueBytes), 0
		for range c.rows {
			o.Add(key, value)
		}
		err := o.Each(func(k, head []byte, size int) error {
			if len(k) == len(key) && len(head) == min(size, HeadBytes) && size == len(value) {
				visited++
			}
			return nil
		})
		if err != nil || o.Complete() != c.complete || c.complete && visited != c.rows || !c.complete && cap(o.rows) > 0 {
			t.Errorf("%+v: complete %t, %d rows in %d bytes, error %v", c, o.Complete(), visited, cap(o.rows), err)
		}
	}
}
