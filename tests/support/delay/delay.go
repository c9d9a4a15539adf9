// Package delay makes a TCP address look distant. A forwarder in front of it holds every byte
// for half of a round-trip time in each direction, and does not limit throughput.
//
// It does not delay the TCP handshake, loses nothing, and does not support half-closed connections.
package delay

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Variable is the environment variable that sets the round-trip time between members.
const Variable = "HAWSER_PEER_DELAY"

// FromEnvironment returns the round-trip time in Variable, or 0 if it is not set.
func FromEnvironment() (time.Duration, error) {
	text := os.Getenv(Variable)
	if text == "" {
		return 0, nil
	}
	d, err := time.ParseDuration(text)
	if err != nil || d < 0 {
		return 0, fmt.Errorf("%s=%q: want a round-trip time such as 2ms", Variable, text)
	}
	return d, nil
}

// Each direction of a connection holds up to 64 MiB. Beyond that the sender blocks, as it must
// when the receiver has stopped reading.
const (
	chunkBytes = 64 << 10
	maxChunks  = 1024
)

// Forward connects each connection of the listener to one from dial. It returns when the
// listener is closed and all its connections have ended. The end of ctx closes all of them.
func Forward(ctx context.Context, l net.Listener, dial func() (net.Conn, error), roundTrip time.Duration) {
	defer context.AfterFunc(ctx, func() { _ = l.Close() })() // it may be closed already
	var connections sync.WaitGroup
	defer connections.Wait()
	for {
		near, err := l.Accept()
		if err != nil {
			return
		}
		connections.Go(func() {
			far, err := dial()
			if err != nil {
				_ = near.Close() // that tells the caller
				return
			}
			hangUp := func() { _, _ = near.Close(), far.Close() } // repeated calls fail harmlessly
			defer context.AfterFunc(ctx, hangUp)()
			var directions sync.WaitGroup
			directions.Go(func() { carry(far, near, roundTrip/2, hangUp) })
			carry(near, far, roundTrip/2, hangUp)
			directions.Wait()
		})
	}
}

// chunk is the result of one read. The last one of a connection has no data.
type chunk struct {
	data []byte
	due  time.Time
}

// carry copies one direction. The end of the source is delayed like its data, and ends both.
func carry(to, from net.Conn, hold time.Duration, hangUp func()) {
	defer hangUp()
	timer := newTimer()
	defer timer.close()
	queue := make(chan chunk, maxChunks)
	go func() {
		defer close(queue)
		buffer := make([]byte, chunkBytes)
		for {
			n, err := from.Read(buffer)
			due := time.Now().Add(hold)
			if n > 0 {
				queue <- chunk{bytes.Clone(buffer[:n]), due}
			}
			if err != nil {
				queue <- chunk{due: due}
				return
			}
		}
	}()
	for c := range queue {
		timer.sleepUntil(c.due)
		if c.data != nil {
			_, _ = to.Write(c.data) // the other direction notices a broken connection
		}
	}
}

// timer is a timerfd. Go's timers wake an idle process up to a millisecond late, which would
// double a short delay.
type timer struct {
	fd   int
	file *os.File // nil if the system gave none
}

func newTimer() timer {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return timer{}
	}
	return timer{fd, os.NewFile(uintptr(fd), "timerfd")}
}

func (t timer) sleepUntil(due time.Time) {
	d := time.Until(due)
	if d <= 0 {
		return
	}
	if t.file != nil && unix.TimerfdSettime(t.fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}, nil) == nil {
		var expirations [8]byte
		if _, err := t.file.Read(expirations[:]); err == nil {
			return
		}
	}
	<-time.After(time.Until(due))
}

func (t timer) close() { _ = t.file.Close() } // nothing was written to it
