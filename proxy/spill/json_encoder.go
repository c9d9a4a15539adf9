package spill

import (
	"bufio"
	"encoding/base64"
	"errors"
	"io"
	"strconv"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// bufferBytes is the size of the pieces of a large answer.
const bufferBytes = 32 << 10

// jsonEncoder writes what protojson does, without spaces and with the memory of one row. It knows the kinds of
// field that etcd's responses have.
type jsonEncoder struct {
	// out keeps its first error, so only some writes need a check.
	out    *bufio.Writer
	answer *JSONAnswer
}

// WriteJSON writes the JSON of the answer between two texts. After an error it is incomplete, and so invalid.
func (a *JSONAnswer) WriteJSON(w io.Writer, before, after []byte) error {
	e := jsonEncoder{bufio.NewWriterSize(w, bufferBytes), a}
	e.write(before)
	if err := e.message(a.message.ProtoReflect()); err != nil {
		return err
	}
	e.write(after)
	return e.out.Flush()
}

func (e jsonEncoder) write(b []byte) { _, _ = e.out.Write(b) }
func (e jsonEncoder) text(s string)  { _, _ = e.out.WriteString(s) }

func (e jsonEncoder) message(m protoreflect.Message) error {
	_, isWatch := m.Interface().(*pb.WatchResponse)
	e.text("{")
	separator := `"`
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		encoded := isWatch && e.answer.events != nil && field.Name() == "events"
		if !encoded && !m.Has(field) {
			continue
		}
		e.text(separator)
		e.text(field.TextName())
		e.text(`":`)
		separator = `,"`
		var err error
		switch {
		case encoded:
			err = e.events(bufio.NewReaderSize(e.answer.events(), bufferBytes))
		case field.IsList():
			err = e.list(field, m.Get(field).List())
		default:
			err = e.value(field, m.Get(field))
		}
		if err != nil {
			return err
		}
	}
	return e.out.WriteByte('}')
}

func (e jsonEncoder) list(field protoreflect.FieldDescriptor, list protoreflect.List) error {
	e.text("[")
	for i := range list.Len() {
		if i > 0 {
			e.text(",")
		}
		if err := e.value(field, list.Get(i)); err != nil {
			return err
		}
	}
	return e.out.WriteByte(']')
}

func (e jsonEncoder) value(field protoreflect.FieldDescriptor, v protoreflect.Value) error {
	switch field.Kind() {
	case protoreflect.MessageKind:
		if kv, ok := v.Message().Interface().(*mvccpb.KeyValue); ok && IsPlaceholder(kv) {
			return e.rows(kv)
		}
		return e.message(v.Message())
	case protoreflect.BytesKind:
		e.bytes(v.Bytes())
	case protoreflect.StringKind:
		quoted, err := protojson.Marshal(wrapperspb.String(v.String()))
		e.write(quoted)
		return err
	case protoreflect.Int64Kind:
		e.text(`"`)
		e.write(strconv.AppendInt(e.out.AvailableBuffer(), v.Int(), 10))
		e.text(`"`)
	case protoreflect.Uint64Kind:
		e.text(`"` + v.String() + `"`)
	case protoreflect.EnumKind:
		if known := field.Enum().Values().ByNumber(v.Enum()); known != nil {
			e.text(`"` + string(known.Name()) + `"`)
		} else {
			e.text(v.String())
		}
	default: // a bool, or a number of 32 bits
		e.text(v.String())
	}
	return nil
}

func (e jsonEncoder) bytes(b []byte) {
	const step = 3 << 10 // a multiple of 3, so that only the last piece is padded
	e.text(`"`)
	for len(b) > 0 {
		n := min(len(b), step)
		e.write(base64.StdEncoding.AppendEncode(e.out.AvailableBuffer(), b[:n]))
		b = b[n:]
	}
	e.text(`"`)
}

// rows writes those that a placeholder stands for.
func (e jsonEncoder) rows(placeholder *mvccpb.KeyValue) error {
	separator := ""
	for kv, err := range Rows(e.answer.file, placeholder) {
		if err != nil {
			return err
		}
		e.text(separator)
		separator = ","
		if err := e.message(kv.ProtoReflect()); err != nil {
			return err
		}
	}
	return nil
}

func (e jsonEncoder) events(in *bufio.Reader) error {
	e.text("[")
	event := new(mvccpb.Event)
	for separator := ""; ; separator = "," {
		if _, err := in.ReadByte(); errors.Is(err, io.EOF) { // the tag
			return e.out.WriteByte(']')
		} else if err != nil {
			return err
		}
		if err := (protodelim.UnmarshalOptions{MaxSize: -1}).UnmarshalFrom(in, event); err != nil {
			return err
		}
		e.text(separator)
		if err := e.message(event.ProtoReflect()); err != nil {
			return err
		}
	}
}
