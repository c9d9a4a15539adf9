package main

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// errInterrupted is in the chain of an error that says what a signal has left behind.
var errInterrupted = errors.New("interrupted")

// begin runs a function in the background, which its caller may abandon.
func begin(work func() error) <-chan error {
	done := make(chan error, 1)
	go func() { done <- work() }()
	return done
}

// interruptibly runs a command under a context that a signal cancels. A command that does not return then waits
// for something that has no context, such as a pipe, and is abandoned after a.abandonAfter. One that has
// files to remove is abandoned only at a second signal.
func (a *app) interruptibly(command func(context.Context) error) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	done := begin(func() error { return command(ctx) })
	select {
	case err := <-done:
		return err
	case <-a.signals:
	}
	cancel()
	first := time.Now()
	abandon := time.Tick(a.abandonAfter) // nil for 0
	for {
		select {
		case err := <-done:
			return explainInterruption(err)
		case <-abandon:
			if !a.writesFiles.Load() {
				return explainInterruption(context.Canceled)
			}
		case <-a.signals:
			if time.Since(first) >= a.sameSignal {
				return failf(exitInterrupted, "interrupted again; unfinished files may remain")
			}
		}
	}
}

// explainInterruption replaces the error of an interrupted command, unless that speaks of the interruption itself.
func explainInterruption(err error) error {
	if err == nil || errors.Is(err, errInterrupted) || exitCodeIs(err, exitInterrupted) {
		return err
	}
	return failf(exitInterrupted, "interrupted; any change that the command had requested may still take effect")
}

// writingFiles keeps an interrupted command from being abandoned until done is called, so that it can remove
// what it has begun to write.
func (a *app) writingFiles() (done func()) {
	a.writesFiles.Store(true)
	return func() { a.writesFiles.Store(false) }
}

// unchangedIfInterrupted explains the cancellation of work that changes nothing before its end.
func unchangedIfInterrupted(err error) error {
	if errors.Is(err, context.Canceled) {
		return fmt.Errorf("%w; nothing was changed", errInterrupted)
	}
	return err
}
