package sendlimit

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"testing"
	"time"
)

func TestASocketThatCannotSendKeepsItsLimit(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(err)
	defer l.Close()
	dialled, err := net.Dial("tcp", l.Addr().String())
	must(err)
	defer dialled.Close()
	receiver, err := l.Accept()
	must(err)
	defer receiver.Close()
	conn := new(Limiter).Watch(dialled).(limitedConn)
	if conn.socket.limit(1); conn.socket.buffer.Load() == 0 {
		t.Skip("the limit needs Linux 5.14")
	}
	data := make([]byte, 16<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data) // never fails

	must(conn.SetWriteDeadline(time.Now().Add(time.Second)))
	written, err := conn.Write(data)
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("a write that nobody reads: %v", err)
	}
	if s := read(conn.socket.conn); s.unsent > 2*minBuffer {
		t.Errorf("%d bytes wait in a socket of %d", s.unsent, minBuffer)
	}
	must(conn.Close())
	received, err := io.ReadAll(receiver)
	must(err)
	if !bytes.Equal(received, data[:written]) {
		t.Errorf("the %d bytes received differ from the %d written", len(received), written)
	}
}
