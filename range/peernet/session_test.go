package peernet

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
	"testing"
)

func TestAcknowledgedDataIsReleased(t *testing.T) {
	here, there := net.Pipe()
	sender, receiver := newSession(here, &lastWait{}), newSession(there, &lastWait{})
	defer sender.Close()
	go io.Copy(io.Discard, receiver)
	go io.Copy(io.Discard, sender)
	if _, err := sender.Write(make([]byte, 16<<20)); err != nil {
		t.Fatal(err)
	}
	until(t, "acknowledgements", func() bool { return sender.end.Load()-sender.acked.Load() < ackAfter })
	if _, err := sender.Write([]byte{1}); err != nil {
		t.Fatal(err)
	}
	sender.out.Lock()
	defer sender.out.Unlock()
	if kept := cap(sender.out.segments); kept > 2*idleBuffer {
		t.Errorf("the sender keeps %d bytes", kept)
	}
}

func TestInvalidSegmentEndsTheSession(t *testing.T) {
	type header struct {
		Position, Ack uint64
		Length        uint32
	}
	for name, h := range map[string]header{
		"gap":                         {Position: 1, Length: 1},
		"oversized":                   {Length: maxPayload + 1},
		"acknowledgement beyond sent": {Ack: 1},
	} {
		here, there := net.Pipe()
		go binary.Write(there, binary.BigEndian, h)
		s := newSession(here, &lastWait{})
		if _, err := s.Read(make([]byte, 1)); !errors.Is(err, errSegment) {
			t.Errorf("%s: Read returned %v", name, err)
		}
		if _, err := s.Write([]byte{1}); !errors.Is(err, errSegment) {
			t.Errorf("%s: Write returned %v", name, err)
		}
	}
}
