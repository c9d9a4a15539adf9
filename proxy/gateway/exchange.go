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
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proxy/spill"
)

// jsonFactor is how much larger than its message the JSON of a request may be: base64
// takes a third more, and a small field is mostly its name. A transaction may exceed it (txn.go).
const jsonFactor = 4

// freeBodyBytes of a body need no reservation, so that overload refuses no keep-alive and no release of a lock.
const freeBodyBytes = 8 << 10

// exchange is a request and its answer, of which neither may take a client for ever.
type exchange struct {
	slot    *spill.JSONSlot
	request requestBody
	answer  answerWriter
}

// exchangeKey is the key of the *exchange in the context of its calls.
type exchangeKey struct{}

// bothWays are the paths whose requests and answers may go on side by side.
var bothWays = []string{Prefix + "watch", Prefix + "lease/keepalive"}

// newExchange gives a request its limits. cancel ends its call.
func newExchange(cfg Config, w http.ResponseWriter, r *http.Request, cancel func()) *exchange {
	x := &exchange{slot: spill.OpenSlot(r.Context()), answer: newAnswerWriter(w, r, cfg.Patience)}
	control := x.answer.control
	x.request = requestBody{ReadCloser: r.Body, cfg: cfg, of: r, cancel: cancel, limit: jsonFactor * int64(cfg.MaxMessageBytes), covered: freeBodyBytes}
	x.request.mu.control = control
	// A call may take long, and an answer that is a stream any time. Errors of these mean
	// that the connection is no more, or is one that needs nothing of it.
	_ = control.SetWriteDeadline(time.Time{})
	if slices.Contains(bothWays, r.URL.Path) {
		_ = control.EnableFullDuplex() // else messages that are not read when the answer begins are lost
		_ = control.SetReadDeadline(time.Time{})
	} else {
		_ = control.SetReadDeadline(time.Now().Add(cfg.Patience))
	}
	return x
}

// end gives back what is held.
func (x *exchange) end() {
	x.slot.Close()
	x.request.end()
	x.request.release()
}

// requestBody is the body of a request, whose messages are not kept if they are too large.
// That, and a client that leaves, ends the call. One goroutine reads it.
type requestBody struct {
	io.ReadCloser
	cfg    Config
	of     *http.Request
	cancel func()
	// read are the bytes of this message, at most limit. covered is how large it may be without more memory.
	read, limit, covered int64
	// refused is set once, when the body is too large or finds no memory.
	refused atomic.Pointer[status.Status]

	mu struct {
		sync.Mutex
		// control is nil when the exchange has ended: the connection may be with another.
		control *http.ResponseController
		// releases give back the reserved memory.
		releases []func()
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

// end is called before the exchange ends. No memory is reserved after it.
func (b *requestBody) end() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.control = nil
}

// release gives back the reserved memory.
func (b *requestBody) release() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, release := range b.mu.releases {
		release()
	}
	b.mu.releases = nil
}

// handoverConn ends a body's reservation when its unary call begins. The services count the
// message themselves, so the request would otherwise compete with its own body.
type handoverConn struct{ grpc.ClientConnInterface }

func (c handoverConn) Invoke(ctx context.Context, method string, request, answer any, options ...grpc.CallOption) error {
	exchangeOf(ctx).request.release()
	return c.ClientConnInterface.Invoke(ctx, method, request, answer, options...)
}

// cover reserves memory for what has been read of a message, in steps of at least a quarter.
func (b *requestBody) cover() error {
	if b.read <= b.covered {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mu.control == nil {
		return nil
	}
	more := max(b.read-b.covered, b.covered/4)
	release, err := b.cfg.Reserve(b.of, b.covered-freeBodyBytes, more)
	if err == nil {
		b.covered += more
		b.mu.releases = append(b.mu.releases, release)
	}
	return err
}

func (b *requestBody) Read(p []byte) (int, error) {
	if refused := b.refused.Load(); refused != nil {
		return 0, refused.Err()
	}
	n, err := b.ReadCloser.Read(p)
	b.read += int64(n)
	if b.read > b.limit {
		rest, err := b.discard()
		return 0, errors.Join(b.refuse(b.read+rest, b.limit), err)
	}
	if full := b.cover(); full != nil {
		_, err := b.discard()
		return 0, errors.Join(b.fail(status.Convert(full)), err)
	}
	switch {
	case errors.Is(err, io.EOF):
		b.isRead()
	case err != nil:
		b.cancel() // nobody watches any more whether the client is there
	}
	return n, err
}

// discard reads what is left, for many clients read no answer before they have sent everything.
func (b *requestBody) discard() (int64, error) {
	rest, err := io.Copy(io.Discard, b.ReadCloser)
	if err == nil {
		b.isRead()
	}
	return rest, err
}

// refuse ends the call with gRPC's error for a message that is too large.
func (b *requestBody) refuse(size, limit int64) error {
	refused := status.Newf(codes.ResourceExhausted, "grpc: received message larger than max (%d vs. %d)", size, limit)
	b.cfg.TooLarge(b.of, refused.Err())
	return b.fail(refused)
}

// fail ends the call with an error.
func (b *requestBody) fail(refused *status.Status) error {
	b.refused.Store(refused)
	b.cancel()
	return refused.Err()
}

// exchangeOf returns the exchange that a call is of. ServeHTTP makes one for each.
func exchangeOf(ctx context.Context) *exchange { return ctx.Value(exchangeKey{}).(*exchange) }

// explain says why a call has ended: its request was refused, or err.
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
