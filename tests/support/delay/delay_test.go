package delay

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"testing"
	"time"
)

const patience = 2 * time.Minute

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// connect returns the two ends of a connection through a forwarder.
func connect(t *testing.T, roundTrip time.Duration) (client, server net.Conn) {
	front, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	// A pipe has no buffer, so whatever is in flight is in the forwarder.
	far, server := net.Pipe()
	done := make(chan struct{})
	go func() {
		defer close(done)
		Forward(t.Context(), front, func() (net.Conn, error) { return far, nil }, roundTrip)
	}()
	client, err = net.Dial("tcp", front.Addr().String())
	check(t, err)
	t.Cleanup(func() {
		<-done
		_, _ = client.Close(), server.Close()
	})
	deadline := time.Now().Add(patience)
	check(t, errors.Join(client.SetDeadline(deadline), server.SetDeadline(deadline)))
	return client, server
}

func TestEachDirectionTakesHalfARoundTrip(t *testing.T) {
	const roundTrip = 40 * time.Millisecond
	client, server := connect(t, roundTrip)
	for _, way := range [][2]net.Conn{{client, server}, {server, client}, {client, server}} {
		sent := time.Now()
		_, err := way[0].Write([]byte{1})
		check(t, err)
		_, err = way[1].Read(make([]byte, 1))
		check(t, err)
		if took := time.Since(sent); took < roundTrip/2 {
			t.Errorf("a byte arrived after %v", took)
		}
	}
}

// If each chunk waited for the one before it, this would outlast the deadline.
func TestChunksAreHeldSideBySideAndArriveBeforeTheEnd(t *testing.T) {
	client, server := connect(t, time.Second)
	want := make([]byte, 500<<10)
	_, _ = rand.NewChaCha8([32]byte{}).Read(want)
	for i := 0; i < len(want); i += 1 << 10 {
		_, err := server.Write(want[i:][:1<<10])
		check(t, err)
	}
	check(t, server.Close())
	got, err := io.ReadAll(client)
	check(t, err)
	if !bytes.Equal(got, want) {
		t.Errorf("got %d bytes that differ from the %d sent", len(got), len(want))
	}
}

func TestFromEnvironment(t *testing.T) {
	for text, want := range map[string]time.Duration{"": 0, "0": 0, "2ms": 2 * time.Millisecond, "2": -1, "-1ms": -1} {
		t.Setenv(Variable, text)
		if got, err := FromEnvironment(); (err != nil) != (want < 0) || err == nil && got != want {
			t.Errorf("%q: %v, %v", text, got, err)
		}
	}
}
