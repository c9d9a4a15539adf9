// Package errkind classifies the errors of following: a command is invalid or refused, or the follower must halt. The
// text of such an error is for the operator, and does not show its kind.
package errkind

import (
	"errors"
	"fmt"
)

// A command whose error matches one of these has changed nothing.
var (
	// ErrInvalid matches the errors of malformed requests.
	ErrInvalid = errors.New("invalid request")
	// ErrRefused matches the errors of requests that the state of either cluster does not allow.
	ErrRefused = errors.New("refused request")
	// ErrUnreachable is the ErrRefused of a source that does not answer, or denies access.
	ErrUnreachable = fmt.Errorf("%w: no usable source", ErrRefused)
)

// ErrHalt matches the errors that no retry can cure.
var ErrHalt = errors.New("halted")

type kindError struct {
	kind error
	text string
}

func (e kindError) Error() string { return e.text }
func (e kindError) Unwrap() error { return e.kind }

// New returns an error that matches kind without showing the kind's text.
func New(kind error, format string, args ...any) error {
	return kindError{kind, fmt.Sprintf(format, args...)}
}

// Invalid returns an error that matches ErrInvalid.
func Invalid(format string, args ...any) error { return New(ErrInvalid, format, args...) }

// Refuse returns an error that matches ErrRefused.
func Refuse(format string, args ...any) error { return New(ErrRefused, format, args...) }

// Halt returns an error that matches ErrHalt.
func Halt(format string, args ...any) error { return New(ErrHalt, format, args...) }
