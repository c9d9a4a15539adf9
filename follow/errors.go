package follow

import (
	"errors"
	"strings"

	"github.com/hawser-kv/hawser/follow/errkind"
	"github.com/hawser-kv/hawser/follow/ingest"
)

// ErrReload ends a session whose copy can continue only from a new snapshot.
var ErrReload = errors.New("the copy must be loaded again")

// ErrEnded is the result of work whose session has ended for another reason.
var ErrEnded = errors.New("the follower task has moved or restarted")

func halts(err error) bool {
	return errors.Is(err, errkind.ErrHalt) || errors.Is(err, errDiffers) || errors.Is(err, ingest.ErrDiverged)
}

func restored(sourceRevision, revision int64) error {
	return errkind.Halt("the source is at revision %d and this copy at %d, so the source was restored or replaced", sourceRevision, revision)
}

// Storable bounds a text that may come from the source, and makes it fit a protobuf string.
func Storable(text string) string {
	const maxBytes = 1024
	return strings.ToValidUTF8(text[:min(len(text), maxBytes)], "?")
}
