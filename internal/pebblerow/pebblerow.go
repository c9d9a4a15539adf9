// Package pebblerow reads rows of the storage engine, so that no caller has to release a value or an iterator.
package pebblerow

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
)

// Get returns a copy of a row of the engine. One in an unreadable blob file is an error.
func Get(r pebble.Reader, key []byte) (row []byte, found bool, err error) {
	v, closer, err := r.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, false, nil
	}
	if err != nil {
		return nil, false, fmt.Errorf("read row %x: %w", key, err)
	}
	row = append([]byte(nil), v...)
	return row, true, closer.Close()
}

// Visit calls visit for the rows in [lower, upper), until it fails. Key and row are valid only during the call.
func Visit(r pebble.Reader, lower, upper []byte, visit func(key, row []byte) error) error {
	it, err := r.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	if err != nil {
		return err
	}
	defer it.Close() // Its error is that of it.Error.
	for ok := it.First(); ok; ok = it.Next() {
		row, err := it.ValueAndErr()
		if err != nil {
			return err
		}
		if err := visit(it.Key(), row); err != nil {
			return err
		}
	}
	return it.Error()
}
