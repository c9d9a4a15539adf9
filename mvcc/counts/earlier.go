package counts

import (
	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
)

// checkpointPrefix begins the rows in which releases up to 0.5.0 kept their counts, beside those of
// durable.CountPrefix. They are never read, and go when all keys are counted.
const checkpointPrefix = "counts."

// Discard durably removes the stored counts, so that the next Load counts all keys.
func Discard(db *pebble.DB) error {
	prefix := durable.MVCCMeta(rowsPrefix)
	return db.DeleteRange(prefix, prefixEnd(prefix), pebble.Sync)
}

// hasRows reports whether the engine has a row whose name begins with a prefix.
func hasRows(engine pebble.Reader, name string) (bool, error) {
	prefix := durable.MVCCMeta(name)
	it, err := engine.NewIter(&pebble.IterOptions{LowerBound: prefix, UpperBound: prefixEnd(prefix)})
	if err != nil {
		return false, err
	}
	found := it.First()
	return found, it.Close()
}
