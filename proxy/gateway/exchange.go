package gateway

import (
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// jsonFactor is how much larger than its message the JSON of a request may be: base64
// takes a third more, and a small field is mostly its name.
const jsonFactor = 4

// exchange is a request and its answer, of which neither may take a client for ever.
type exchange struct {
	id      string
	cfg     Config
	request requestBody
	answer  answerWriter
	// release gives back what the answer holds, or the last message of a stream. nil if
	// nothing is held.
	release func()
}

// exchangeKey is the key of the *exchange in the context of its calls.
type exchangeKey struct{}

// bothWays are the paths whose requests and answers may go on side by side.
var bothWays = []string{Prefix + "watch", Prefix + "lease/keepalive"}

// newExchange gives a request its limits. cancel ends its call.
func newExchange(cfg Config, w http.ResponseWriter, r *http.Request, cancel func()) *exchange {
	control := http.NewResponseController(w)
	x := &exchange{cfg: cfg, answer: answerWriter{ResponseWriter: w, control: control, patience: cfg.Patience}}
	x.request.ReadCloser, x.request.mu.control, x.request.cancel = r.Body, control, cancel
	x.request.limit = jsonFactor * int64(cfg.MaxMessageBytes)
	// A call may take long, and an answer that is a stream any time. Errors of these mean
	// that the connection is no more, or is one that needs nothing of it.
	_ = control.SetWriteDeadline(time.Time{})
	if slices.Contains(bothWays, r.URL.Path) {
		x.answer.whole = true
		_ = control.EnableFullDuplex() // else messages that are not read when the answer begins are lost
		_ = control.SetReadDeadline(time.Time{})
	} else {
		_ = control.SetReadDeadline(time.Now().Add(cfg.Patience))
	}
	return x
}

// answerFactor is the memory that an answer takes beside that of its services: the
// message, and its JSON twice.
const answerFactor = 4

// hold takes memory for an answer of some bytes, in place of what the last one had.
func (x *exchange) hold(ctx context.Context, bytes int) error {
	x.releaseAnswer()
	release, err := x.cfg.Hold(ctx, answerFactor*int64(bytes))
	x.release = release
	return err
}

// end gives back what is held.
func (x *exchange) end() {
	x.request.end()
	x.releaseAnswer()
}

func (x *exchange) releaseAnswer() {
	if x.release != nil {
		x.release()
		x.release = nil
	}
}

// requestBody is the body of a request, whose messages are not kept if they are too large.
// That, and a client that leaves, ends the call. One goroutine reads it.
type requestBody struct {
	io.ReadCloser
	// read are the bytes of this message, at most limit.
	read, limit int64
	cancel      func()
	// refused is set once, when the body is too large.
	refused atomic.Pointer[status.Status]

	mu struct {
		sync.Mutex
		// control is nil when the exchange has ended: the connection may be with another.
		control *http.ResponseController
	}
}

// isRead lifts the deadline, which would end the call.
func (b *requestBody) isRead() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mu.control != nil {
		_ = b.mu.control.SetReadDeadline(time.Time{}) // fails if there is no connection any more
	}
}

// end is called before the exchange ends.
func (b *requestBody) end() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.control = nil
}

func (b *requestBody) Read(p []byte) (int, error) {
	if refused := b.refused.Load(); refused != nil {
		return 0, refused.Err()
	}
	n, err := b.ReadCloser.Read(p)
	b.read += int64(n)
	if b.read > b.limit {
		return 0, b.refuse()
	}
	switch {
	case errors.Is(err, io.EOF):
		b.isRead()
	case err != nil:
		b.cancel() // nobody watches any more whether the client is there
	}
	return n, err
}

// refuse reads what is left, for many clients read no answer before they have sent
// everything, and answers as gRPC does, with the size of the JSON.
func (b *requestBody) refuse() error {
	rest, err := io.Copy(io.Discard, b.ReadCloser)
	if err == nil {
		b.isRead()
	}
	refused := status.Newf(codes.ResourceExhausted, "grpc: received message larger than max (%d vs. %d)", b.read+rest, b.limit)
	b.refused.Store(refused)
	b.cancel()
	return errors.Join(refused.Err(), err)
}

// exchangeOf returns the exchange that a call is of.
func exchangeOf(ctx context.Context) *exchange {
	x, ok := ctx.Value(exchangeKey{}).(*exchange)
	if !ok {
		panic("gateway: a call without its exchange") // ServeHTTP makes one for each
	}
	return x
}

// explain says why a call has ended: its request was too large, or err.
func explain(ctx context.Context, err error) error {
	if refused := exchangeOf(ctx).request.refused.Load(); refused != nil {
		return refused.Err()
	}
	return err
}

func writeError(ctx context.Context, mux *runtime.ServeMux, m runtime.Marshaler, w http.ResponseWriter, r *http.Request, err error) {
	runtime.DefaultHTTPErrorHandler(ctx, mux, m, w, r, explain(ctx, err))
}

func streamError(ctx context.Context, err error) *status.Status {
	return runtime.DefaultStreamErrorHandler(ctx, explain(ctx, err))
}

// pieceBytes is what a client must take of an answer in the time that it has.
const pieceBytes = 256 << 10

// answerWriter ends an answer of which the client takes nothing.
type answerWriter struct {
	http.ResponseWriter
	control  *http.ResponseController
	patience time.Duration
	// whole: each message is written in one piece, for which the client has as long as for
	// its parts. Some clients take a chunk of HTTP for a message (lua-resty-etcd).
	whole bool
	// spilled is the file of Gateway.Adopt, or nil.
	spilled atomic.Pointer[io.ReaderAt]
	// list belongs at the end of the next message, or is nil.
	list *longList
}

// Write takes a whole message, and adds the rows that have spilled or the list that was detached.
func (w *answerWriter) Write(p []byte) (_ int, err error) {
	file := w.spilled.Load()
	if file == nil && w.list == nil {
		return w.write(p)
	}
	w.Header().Del("Content-Length")
	if file != nil {
		err = expand(writerFunc(w.write), p, *file)
	} else {
		err = w.list.writeAfter(writerFunc(w.write), p)
	}
	if err != nil {
		return 0, err
	}
	return len(p), nil
}

func (w *answerWriter) write(p []byte) (written int, err error) {
	for err == nil && written < len(p) {
		piece, patience := p[written:min(written+pieceBytes, len(p))], w.patience
		if w.whole {
			piece, patience = p, w.patience*time.Duration(1+len(p)/pieceBytes)
		}
		if err = w.until(time.Now().Add(patience)); err == nil {
			var n int
			n, err = w.ResponseWriter.Write(piece)
			written += n
		}
	}
	return written, err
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
