package router

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/proxy/spill"
)

// onlyFile is a pool of one file.
type onlyFile struct {
	ScratchFile
	open bool
}

func (f *onlyFile) create(string) (ScratchFile, error) {
	if f.open {
		return nil, spill.ErrBusy
	}
	f.open = true
	return f, nil
}

func (f *onlyFile) Close() error {
	f.open = false
	return nil
}

func TestSpillingResponsesWaitTheirTurn(t *testing.T) {
	responses := NewResponses(0)
	responses.CreateFile = new(onlyFile).create
	var timers []func()
	r := newRouter(Config{Responses: responses, After: func(_ time.Duration, f func()) func() {
		timers = append(timers, f)
		return func() {}
	}})
	var shares, served []*Share
	var failures []error
	for range 4 {
		s := responses.newShare()
		shares = append(shares, s)
		var try func(error)
		try = func(err error) {
			if err == nil {
				_, err = s.CreateFile()
			}
			switch {
			case err == nil:
				served = append(served, s)
			case errors.Is(err, spill.ErrBusy) && !errors.Is(err, ErrTooManyRequests):
				r.startWaitForRoom(s, err, try)
			default:
				failures = append(failures, err)
			}
		}
		try(nil)
	}
	timers[0]() // A try in vain does not cost the place.
	shares[0].Release()
	shares[1].Release()
	if !slices.Equal(served, shares[:3]) || len(failures) > 0 {
		t.Fatalf("served %v of %v; failures: %v", served, shares, failures)
	}
	for i := 1; i < len(timers); i++ {
		timers[i]()
	}
	if len(failures) != 1 || !errors.Is(failures[0], ErrTooManyRequests) || !responses.mu.queue.empty() {
		t.Errorf("after all pauses: %v, and %d wait", failures, responses.mu.queue.root.Len())
	}
}
