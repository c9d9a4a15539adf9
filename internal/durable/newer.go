// Package durable holds what all durable formats share: the layout of the engine's keys, the sealed row, and
// the error for bytes that a newer release wrote. It never interprets a row. docs/internals/formats.md lists the
// formats and their versions.
package durable

import (
	"errors"
	"fmt"
)

// NewerFormatError says that a newer release wrote what was read. It is not damage:
// that release can read it.
type NewerFormatError struct {
	// What names the row, entry or file, for people.
	What string
	// Format is the version that was found, Known the newest that this release reads.
	Format, Known uint32
}

func (e *NewerFormatError) Error() string {
	return fmt.Sprintf("%s has format %d; this release knows formats up to %d", e.What, e.Format, e.Known)
}

// IsNewer reports whether err has a *NewerFormatError in its chain.
func IsNewer(err error) bool {
	var newer *NewerFormatError
	return errors.As(err, &newer)
}
