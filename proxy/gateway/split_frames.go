package gateway

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"strings"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// Sizes and defaults of RFC 9113.
const (
	headerBytes   = 9
	maxPayload    = 16 << 10
	defaultWindow = 1<<16 - 1
	defaultTable  = 4096
	maxStreamID   = 1<<31 - 1
)

// readBufferBytes is the size of gRPC's read buffer, which ours replaces.
const readBufferBytes = 32 << 10

var errMalformed = errors.New("gateway: malformed or oversized frame")

// frame is the bytes of a frame. Those of HEADERS include their CONTINUATION frames.
type frame []byte

func (f frame) length() int              { return int(f[0])<<16 | int(f[1])<<8 | int(f[2]) }
func (f frame) size() int                { return headerBytes + f.length() }
func (f frame) kind() http2.FrameType    { return http2.FrameType(f[3]) }
func (f frame) flags() http2.Flags       { return http2.Flags(f[4]) }
func (f frame) has(one http2.Flags) bool { return f.flags().Has(one) }
func (f frame) stream() uint32           { return uint31(f[5:]) }
func (f frame) payload() []byte          { return f[headerBytes:f.size()] }

// continues reports whether a CONTINUATION frame must follow.
func (f frame) continues() bool {
	return (f.kind() == http2.FrameHeaders || f.kind() == http2.FrameContinuation) && !f.has(http2.FlagHeadersEndHeaders)
}

// fragment returns the frame's part of a header block.
func (f frame) fragment() ([]byte, error) {
	block := f.payload()
	if f.kind() == http2.FrameContinuation {
		return block, nil
	}
	start, end := 0, len(block)
	if f.has(http2.FlagHeadersPadded) && len(block) > 0 {
		start++
		end -= int(block[0])
	}
	if f.has(http2.FlagHeadersPriority) {
		start += 5
	}
	if start > end {
		return nil, errMalformed
	}
	return block[start:end], nil
}

func uint31(b []byte) uint32 { return binary.BigEndian.Uint32(b) & maxStreamID }

func appendFrame(dst []byte, kind http2.FrameType, flags http2.Flags, stream uint32, payload []byte) []byte {
	n := len(payload)
	dst = append(dst, byte(n>>16), byte(n>>8), byte(n), byte(kind), byte(flags))
	dst = binary.BigEndian.AppendUint32(dst, stream)
	return append(dst, payload...)
}

// windowUpdate returns the frame that grants bytes on the connection, or nothing if there are none.
func windowUpdate(bytes int64) []byte {
	if bytes <= 0 {
		return nil
	}
	return appendFrame(nil, http2.FrameWindowUpdate, 0, 0, binary.BigEndian.AppendUint32(nil, uint32(bytes)))
}

// wholeFrames returns the length of the frames at the start of b after which others may be sent.
func wholeFrames(b []byte) (whole int) {
	for at := 0; len(b)-at >= headerBytes; {
		f := frame(b[at:])
		at += f.size()
		if at <= len(b) && !f.continues() {
			whole = at
		}
	}
	return whole
}

// frameReader reads frames and decodes their headers.
type frameReader struct {
	in      *bufio.Reader
	decoder *hpack.Decoder
	// limit bounds a header block, before and after decoding.
	limit int
	// fields are those of the last HEADERS, of fieldBytes in all. They end with the first beyond limit.
	fields     []hpack.HeaderField
	fieldBytes int
}

// newFrameReader returns a reader for a server that rejects headers above maxHeaderBytes. It keeps
// more than that, so the server never takes a part of the headers for all.
func newFrameReader(in io.Reader, maxHeaderBytes int) *frameReader {
	r := &frameReader{in: bufio.NewReaderSize(in, readBufferBytes), limit: 2 * maxHeaderBytes}
	r.decoder = hpack.NewDecoder(defaultTable, func(f hpack.HeaderField) {
		if r.fieldBytes <= r.limit {
			r.fields = append(r.fields, f)
			r.fieldBytes += int(f.Size())
		}
	})
	r.decoder.SetMaxStringLength(r.limit)
	return r
}

// next returns the next frame, which is valid until the reader is used again.
func (r *frameReader) next() (frame, error) {
	f, err := r.single()
	switch {
	case err != nil:
		return nil, err
	case f.kind() == http2.FrameContinuation:
		return nil, errMalformed
	case f.kind() != http2.FrameHeaders:
		return f, nil
	}
	r.forgetFields()
	var earlier frame
	for stream := f.stream(); f.continues(); {
		if err := r.decode(f); err != nil {
			return nil, err
		}
		earlier = append(earlier, f...)
		f, err = r.single()
		if err != nil {
			return nil, err
		}
		if f.kind() != http2.FrameContinuation || f.stream() != stream || len(earlier) > r.limit {
			return nil, errMalformed
		}
	}
	if err := r.decode(f); err != nil {
		return nil, err
	}
	if earlier != nil {
		f = append(earlier, f...)
	}
	return f, r.decoder.Close()
}

// forgetFields keeps the memory of usual headers only.
func (r *frameReader) forgetFields() {
	r.fields = r.fields[:0]
	if r.fieldBytes > defaultTable {
		r.fields = nil
	}
	r.fieldBytes = 0
}

func (r *frameReader) decode(f frame) error {
	fragment, err := f.fragment()
	if err == nil {
		_, err = r.decoder.Write(fragment)
	}
	return err
}

func (r *frameReader) single() (frame, error) {
	f, err := r.peek(0)
	if err == nil {
		_, err = r.in.Discard(len(f))
	}
	return f, err
}

// peek returns the frame at an offset of the unread bytes.
func (r *frameReader) peek(offset int) (frame, error) {
	b, err := r.in.Peek(offset + headerBytes)
	if err != nil {
		return nil, err
	}
	if frame(b[offset:]).length() > maxPayload {
		return nil, errMalformed
	}
	b, err = r.in.Peek(offset + frame(b[offset:]).size())
	if err != nil {
		return nil, err
	}
	return b[offset:], nil
}

// classify reports whether some fields begin a request, unlike trailers, and whether that is a gRPC call.
func classify(fields []hpack.HeaderField) (isRequest, isGRPC bool) {
	for _, f := range fields {
		switch f.Name {
		case ":method":
			isRequest = true
		case "content-type":
			isGRPC = IsGRPC(f.Value)
		}
	}
	return isRequest, isGRPC
}

// IsGRPC reports whether a content type is that of a gRPC call.
func IsGRPC(contentType string) bool { return strings.HasPrefix(contentType, "application/grpc") }

// headerWriter encodes headers that neither use nor fill a compression table.
type headerWriter struct {
	encoder *hpack.Encoder
	block   bytes.Buffer
}

func newHeaderWriter() *headerWriter {
	w := new(headerWriter)
	w.encoder = hpack.NewEncoder(&w.block)
	return w
}

// encode returns the replacement for the HEADERS that had the fields.
func (w *headerWriter) encode(original frame, fields []hpack.HeaderField) (frames []byte) {
	for _, f := range fields {
		f.Sensitive = true
		_ = w.encoder.WriteField(f) // It writes to memory.
	}
	kind := http2.FrameHeaders
	flags := original.flags() & http2.FlagHeadersEndStream
	for w.block.Len() > maxPayload {
		frames = appendFrame(frames, kind, flags, original.stream(), w.block.Next(maxPayload))
		kind = http2.FrameContinuation
		flags = 0
	}
	return appendFrame(frames, kind, flags|http2.FlagHeadersEndHeaders, original.stream(), w.block.Next(maxPayload))
}
