package gateway

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/spill"
)

// pieceBytes is what a client must take of an answer in the time that it has.
const pieceBytes = 256 << 10

// answerWriter makes each message of a stream one chunk of HTTP/1.1, because clients such as etcd3gw and
// lua-resty-etcd parse each chunk. It ends an answer of which the client takes nothing.
type answerWriter struct {
	http.ResponseWriter
	control  *http.ResponseController
	patience time.Duration
	// chunked says that a stream is sent in chunks. conn is the client's connection.
	chunked bool
	conn    net.Conn
	// large, unless nil, takes the place of the empty message that is written next.
	large *spill.JSONAnswer
	// cutOff says that a large message was not written to its end.
	cutOff bool
}

func newAnswerWriter(w http.ResponseWriter, r *http.Request, patience time.Duration) answerWriter {
	_, isSocket := w.(*socketAnswer)
	return answerWriter{
		ResponseWriter: w, control: http.NewResponseController(w), patience: patience,
		chunked: r.ProtoMajor == 1 && r.ProtoMinor > 0 && !isSocket, conn: spill.ConnOf(r.Context()),
	}
}

// Write takes a whole message.
func (w *answerWriter) Write(p []byte) (int, error) {
	large := w.large
	if large == nil {
		return w.patient(w.ResponseWriter).Write(p)
	}
	w.large = nil
	defer large.Done()
	before, after, _ := bytes.Cut(p, []byte("{}"))
	write := func(to io.Writer) error { return large.WriteJSON(to, before, after) }
	var err error
	if inStream := len(before) > 0; inStream && w.chunked {
		err = w.writeChunk(write)
	} else {
		err = write(w.patient(w.ResponseWriter))
	}
	if err != nil {
		w.cutOff = true
		w.explainCompaction(err)
		return 0, err
	}
	return len(p), nil
}

// explainCompaction adds a line with etcd's error to a list that a compaction has cut off. The status has been sent, so the
// answer must stay invalid and incomplete: a client would otherwise take some of the keys for all.
func (w *answerWriter) explainCompaction(cause error) {
	if !errors.Is(cause, mvcc.ErrCompacted) {
		return
	}
	compacted := status.Convert(rpctypes.ErrGRPCCompacted)
	// If these fail, the client has left.
	_, _ = fmt.Fprintf(w.patient(w.ResponseWriter), "\n{\"code\":%d,\"message\":%q}\n", compacted.Code(), compacted.Message())
	_ = w.FlushError()
}

// writeChunk makes one chunk of all that write writes. net/http makes one of each Write, which would need all of it in
// memory. So write is called once to measure it, and once more for the connection itself, between two chunks of net/http.
func (w *answerWriter) writeChunk(write func(io.Writer) error) error {
	var size int64
	err := write(writerFunc(func(p []byte) (int, error) {
		size += int64(len(p))
		return len(p), nil
	}))
	if err == nil {
		err = w.FlushError()
	}
	out := w.patient(w.conn)
	if err == nil {
		_, err = fmt.Fprintf(out, "%x\r\n", size)
	}
	if err == nil {
		err = write(out)
	}
	if err == nil {
		_, err = io.WriteString(out, "\r\n")
	}
	if err != nil {
		_ = w.conn.Close() // The client must not take the stream for complete.
	}
	return err
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// patient returns a writer that gives the client a time for each write, in proportion to its size.
func (w *answerWriter) patient(to io.Writer) io.Writer {
	return writerFunc(func(p []byte) (int, error) {
		if len(p) == 0 {
			return 0, nil
		}
		if err := w.until(time.Now().Add(w.patience * time.Duration(1+len(p)/pieceBytes))); err != nil {
			return 0, err
		}
		return to.Write(p)
	})
}

// until sets the time by which what is written must be taken; it never comes if it is zero.
func (w *answerWriter) until(t time.Time) error {
	if err := w.control.SetWriteDeadline(t); !errors.Is(err, http.ErrNotSupported) {
		return err
	}
	return nil // what has no deadline is memory
}

// FlushError sends a message of a stream, after which there may be none for long.
func (w *answerWriter) FlushError() error {
	return errors.Join(w.until(time.Now().Add(w.patience)), w.control.Flush(), w.until(time.Time{}))
}

// Unwrap is for http.ResponseController.
func (w *answerWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
