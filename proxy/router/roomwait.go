package router

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proxy/spill"
)

// A response that waits for scratch space gets its turn when a file is released. Nothing announces free disk
// space or descriptors, so it also tries again after a pause.
const (
	// scratchPauses make half the time of a request.
	scratchPauses = 8
	// streamScratchPause is the pause of a response that has no time limit.
	streamScratchPause = time.Second
)

// errWaitedForRoom ends a request that has waited too long for the memory of other responses.
var errWaitedForRoom = fmt.Errorf("%w (%w)", ErrTooManyRequests, ErrNoRoom)

// lacksRoom reports whether an evaluation has ended because others hold the memory or the scratch space.
func lacksRoom(err error) bool { return errors.Is(err, ErrNoRoom) || errors.Is(err, spill.ErrBusy) }

// enqueue has a share give up what it holds, and wait for memory or for the disk. turn is called, perhaps
// at once, when it should try again. leave reports whether it has taken the share out of the queue before that.
func (s *Share) enqueue(forDisk bool, turn func()) (leave func() bool) {
	r := s.of
	w := &roomWait{share: &s.reservation, turn: turn, forDisk: forDisk}
	if !forDisk {
		w.need = max(s.need, smallResponseBytes)
		w.modest = w.need <= r.reserve/2
	}
	s.pause()
	r.waits.Add(1) // Clients that do not read now lose what they hold.
	s.giveUpAndLock()
	r.mu.queue.push(w)
	r.unlock()
	return func() bool {
		r.mu.Lock()
		defer r.unlock()
		return r.mu.queue.remove(w)
	}
}

// waitForRoom waits until a share that lacked room for a cause should try again. After half the time
// of a request the error is ErrTooManyRequests, unless the response can spill instead.
func (r *Router) waitForRoom(t *task, s *Share, cause error) error {
	forDisk, patience := errors.Is(cause, spill.ErrBusy), r.cfg.RequestTimeout/2
	if forDisk {
		patience /= scratchPauses
	}
	if forDisk && s.pauses >= scratchPauses || !forDisk && s.waited {
		return fmt.Errorf("%w (%w)", ErrTooManyRequests, cause)
	}
	if err := t.err(); err != nil {
		return err
	}
	r.counters.add(&r.counters.RoomWaits, 1)
	over, stop := r.alarm(t, patience)
	defer stop()
	leave := s.enqueue(forDisk, func() {
		over.Store(true)
		t.wake()
	})
	err := t.wait(over.Load)
	switch inVain := leave(); {
	case err != nil || !inVain:
		return err
	case forDisk:
		s.pauses++
	case s.maySpill() && !s.isShed():
		s.place, s.waited = inFile, true
		s.pauses += scratchPauses / 2 // Half of its time is gone.
	default:
		return errWaitedForRoom
	}
	return nil
}

// Make returns the share of a response that fn makes for a call. When there is no room for it, fn returns that
// error of the share and keeps nothing of what it has made. It is called again, from the beginning, when the
// share was given room. Make waits for that until ctx ends.
func (r *Responses) Make(ctx context.Context, fn func(*Share) error) (*Share, error) {
	s := r.newShare()
	s.call = ctx
	if err := s.try(ctx, func() error { return fn(s) }); err != nil {
		s.Release()
		return nil, err
	}
	return s, nil
}

// Hold is Make for a response of so many bytes that is there already and is to be encoded. *ResponseTooLargeError.
func (r *Responses) Hold(ctx context.Context, bytes int64) (*Share, error) {
	return r.Make(ctx, func(s *Share) error { return s.HoldEncoded(bytes) })
}

// try repeats an evaluation while it lacks room, for a caller that has no task. It gives up when ctx ends.
func (s *Share) try(ctx context.Context, evaluation func() error) error {
	for {
		err := s.evaluate(evaluation)
		if !lacksRoom(err) {
			return err
		}
		forDisk := errors.Is(err, spill.ErrBusy)
		pause := background.Forever
		if forDisk {
			pause = streamScratchPause
		}
		turn := make(chan struct{})
		leave := s.enqueue(forDisk, func() { close(turn) })
		if background.RuntimeOf(ctx).Receive(ctx, turn, pause) {
			continue
		}
		leave()
		if err := ctx.Err(); err != nil {
			return err
		}
	}
}
