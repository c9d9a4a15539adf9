package follow

import (
	"errors"
	"fmt"
	"strings"
)

// An error of Admin that matches one of these has changed nothing.
var (
	// ErrInvalid matches the errors of malformed requests.
	ErrInvalid = errors.New("invalid request")
	// ErrRefused matches the errors of requests that the state of either cluster does not allow.
	ErrRefused = errors.New("refused request")
	// ErrUnreachable is the ErrRefused of a source that does not answer, or denies access.
	ErrUnreachable = fmt.Errorf("%w: no usable source", ErrRefused)
)

// errHalt matches the errors that no retry can cure.
var errHalt = errors.New("halted")

// errUnfit matches the errors that say why a tenant cannot take its source until an operator acts.
var errUnfit = fmt.Errorf("%w: unfit", errHalt)

// errEnded is the result of work whose session has ended for another reason.
var errEnded = errors.New("the follower task has moved or restarted")

// kindError matches its kind without showing the kind's text.
type kindError struct {
	kind error
	text string
}

func (e kindError) Error() string { return e.text }
func (e kindError) Unwrap() error { return e.kind }

func invalid(format string, args ...any) error {
	return kindError{ErrInvalid, fmt.Sprintf(format, args...)}
}

func refuse(format string, args ...any) error {
	return kindError{ErrRefused, fmt.Sprintf(format, args...)}
}

func halt(format string, args ...any) error { return kindError{errHalt, fmt.Sprintf(format, args...)} }

func unfit(format string, args ...any) error {
	return kindError{errUnfit, fmt.Sprintf(format, args...)}
}

func halts(err error) bool {
	return errors.Is(err, errHalt) || errors.Is(err, errDiffers) || errors.Is(err, ErrDiverged)
}

func restored(sourceRevision, revision int64) error {
	return halt("the source is at revision %d and this copy at %d, so the source was restored or replaced", sourceRevision, revision)
}

// storable bounds a text that may come from the source, and makes it fit a protobuf string.
func storable(text string) string {
	const maxBytes = 1024
	return strings.ToValidUTF8(text[:min(len(text), maxBytes)], "?")
}
