package follow

import (
	"errors"
	"fmt"
	"strings"

	"github.com/hawser-kv/hawser/follow/errkind"
	"github.com/hawser-kv/hawser/follow/ingest"
)

// errUnfit matches the errors that say why a tenant cannot take its source until an operator acts.
var errUnfit = fmt.Errorf("%w: unfit", errkind.ErrHalt)

// errEnded is the result of work whose session has ended for another reason.
var errEnded = errors.New("the follower task has moved or restarted")

func unfit(format string, args ...any) error {
	return errkind.New(errUnfit, format, args...)
}

func halts(err error) bool {
	return errors.Is(err, errkind.ErrHalt) || errors.Is(err, errDiffers) || errors.Is(err, ingest.ErrDiverged)
}

func restored(sourceRevision, revision int64) error {
	return errkind.Halt("the source is at revision %d and this copy at %d, so the source was restored or replaced", sourceRevision, revision)
}

// storable bounds a text that may come from the source, and makes it fit a protobuf string.
func storable(text string) string {
	const maxBytes = 1024
	return strings.ToValidUTF8(text[:min(len(text), maxBytes)], "?")
}
