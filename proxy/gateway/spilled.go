package gateway

import (
	"bufio"
	"context"
	"io"
	"net/http"
	"regexp"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/proxy/internal/spill"
)

// exchangeHeader is the metadata whose last value is the id of a call's exchange.
const exchangeHeader = "hawser-gateway-exchange"

func nameExchange(_ context.Context, r *http.Request) metadata.MD {
	return metadata.MD{exchangeHeader: {exchangeOf(r.Context()).id}}
}

// Adopt takes the scratch file of the response to one of the gateway's unary calls. The response then
// crosses gRPC with its placeholders, and the rows are read as their JSON is written. release is
// called when the request has ended.
func (g *Gateway) Adopt(call context.Context, file io.ReaderAt, release func()) {
	ids := metadata.ValueFromIncomingContext(call, exchangeHeader)
	found, ok := g.exchanges.Load(ids[len(ids)-1])
	if !ok {
		release()
		return
	}
	ctx := found.(context.Context)
	exchangeOf(ctx).answer.spilled.Store(&file)
	context.AfterFunc(ctx, release)
}

// bufferBytes gathers the items of an answer that is written one by one.
const bufferBytes = 32 << 10

// placeholderJSON cannot match within keys and values, which are in base64.
var placeholderJSON = regexp.MustCompile(`\{[^{}]*"version": *"-[^{}]*\}`)

// expand writes the JSON of a response with rows in place of its placeholders. After an error it is
// incomplete, and so invalid.
func expand(w io.Writer, response []byte, file io.ReaderAt) error {
	out := bufio.NewWriterSize(w, bufferBytes)
	codec := newMarshaler()
	done := 0
	for _, at := range placeholderJSON.FindAllIndex(response, -1) {
		placeholder := new(mvccpb.KeyValue)
		if err := codec.Unmarshal(response[at[0]:at[1]], placeholder); err != nil {
			return err
		}
		text := append([]byte(nil), response[done:at[0]]...)
		for kv, err := range spill.Rows(file, placeholder) {
			if err != nil {
				return err
			}
			text, err = codec.MarshalAppend(text, kv)
			if err != nil {
				return err
			}
			if _, err := out.Write(text); err != nil {
				return err
			}
			text = append(text[:0], ',')
		}
		done = at[1]
	}
	if _, err := out.Write(response[done:]); err != nil {
		return err
	}
	return out.Flush()
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }
