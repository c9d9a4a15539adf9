package engine

import (
	"errors"
	"fmt"
	"regexp"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/logging"
)

// newLogger returns a logger for Pebble that logs a repeated error once a minute.
func newLogger(l *zap.Logger) logger {
	return logger{l.Named("engine").Sugar(), &logging.Limiter{Interval: time.Minute}, time.Now, new(halter)}
}

type logger struct {
	zap    *zap.SugaredLogger
	limit  *logging.Limiter
	now    func() time.Time
	halter *halter
}

func (l logger) Infof(format string, args ...any) { l.zap.Debugf(format, args...) }
func (l logger) Errorf(format string, args ...any) {
	message := fmt.Sprintf(format, args...)
	if more, log := l.limit.AllowCounted(withoutNumbers(message), l.now()); log && more > 0 {
		l.zap.Errorw(message, "repeated", more)
	} else if log {
		l.zap.Error(message)
	}
}

// Fatalf halts the engine and never returns. It logs only afterwards, because the log may block.
func (l logger) Fatalf(format string, args ...any) {
	var cause error
	for _, a := range args {
		if err, ok := a.(error); ok {
			cause = err
		}
	}
	first := l.halter.halt(fmt.Sprintf(format, args...), cause)
	l.zap.Errorf(format, args...)
	panic(first)
}

// FatalError is the error that has halted an engine. Pebble may hold locks for good, so writing to it or
// closing it may never return.
type FatalError struct {
	Message string
	// Cause is the error that the engine named, nil if it named none.
	Cause error
}

func (e *FatalError) Error() string { return "engine: " + e.Message }
func (e *FatalError) Unwrap() error { return e.Cause }

// Guard calls fn, which writes to an engine or closes it. In a process that outlives a halt, Pebble
// panics with the FatalError, and Guard returns that. Any other panic goes on.
func Guard(fn func() error) (err error) {
	defer func() {
		r := recover()
		if r == nil {
			return
		}
		if err, _ = r.(error); !errors.As(err, new(*FatalError)) {
			panic(r)
		}
	}()
	return fn()
}

// withoutNumbers is what a message has in common with others of its kind, which name
// other files and sizes: the message with one 0 for each number.
func withoutNumbers(message string) string { return numbers.ReplaceAllString(message, "0") }

var numbers = regexp.MustCompile(`[0-9]+`)
