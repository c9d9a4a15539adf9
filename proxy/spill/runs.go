package spill

import (
	"bufio"
	"io"
	"iter"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/hawser-kv/hawser/proto/fields"
)

// A run is a sequence of rows in a file, encoded as they are sent. In the response, one placeholder
// takes their place: a key-value whose version, unlike any real one, is negative.
type run struct{ offset, bytes, rows int64 }

// IsPlaceholder reports whether a key-value, which may be nil, stands for rows in a file.
func IsPlaceholder(kv *mvccpb.KeyValue) bool { return kv.GetVersion() < 0 }

func runOf(placeholder *mvccpb.KeyValue) run {
	return run{offset: placeholder.CreateRevision, bytes: placeholder.ModRevision, rows: -placeholder.Version}
}

func (r run) store(placeholder *mvccpb.KeyValue) {
	placeholder.CreateRevision = r.offset
	placeholder.ModRevision = r.bytes
	placeholder.Version = -r.rows
}

// Writer encodes rows into an empty file.
type Writer struct {
	File io.Writer
	// Size is the offset of the next row.
	Size int64
}

// Write encodes a row as a field whose number is below 16.
func (w *Writer) Write(field protowire.Number, kv *mvccpb.KeyValue) error {
	b := fields.AppendMessage(nil, field, kv)
	w.Size += int64(len(b))
	_, err := w.File.Write(b)
	return err
}

// Append writes a row, and returns the list with a placeholder for it. Consecutive rows share one.
func (w *Writer) Append(list []*mvccpb.KeyValue, field protowire.Number, kv *mvccpb.KeyValue) ([]*mvccpb.KeyValue, error) {
	if len(list) == 0 || !w.continues(list[len(list)-1]) {
		list = append(list, new(mvccpb.KeyValue))
		run{offset: w.Size}.store(list[len(list)-1])
	}
	if err := w.Write(field, kv); err != nil {
		return nil, err
	}
	last := list[len(list)-1]
	r := runOf(last)
	run{offset: r.offset, bytes: w.Size - r.offset, rows: r.rows + 1}.store(last)
	return list, nil
}

func (w *Writer) continues(kv *mvccpb.KeyValue) bool {
	r := runOf(kv)
	return IsPlaceholder(kv) && r.offset+r.bytes == w.Size
}

// ReadRow returns the row that was written at an offset.
func ReadRow(file io.ReaderAt, offset int64) (*mvccpb.KeyValue, error) {
	const usualRowBytes = 512
	return readRow(bufio.NewReaderSize(io.NewSectionReader(file, offset, MaxBytes), usualRowBytes))
}

func readRow(r *bufio.Reader) (*mvccpb.KeyValue, error) {
	if _, err := r.ReadByte(); err != nil { // the tag
		return nil, err
	}
	kv := new(mvccpb.KeyValue)
	return kv, protodelim.UnmarshalOptions{MaxSize: -1}.UnmarshalFrom(r, kv)
}

// Rows yields the rows of a list, with its placeholders expanded. An error is the last that it yields.
func Rows(file io.ReaderAt, list ...*mvccpb.KeyValue) iter.Seq2[*mvccpb.KeyValue, error] {
	return func(yield func(*mvccpb.KeyValue, error) bool) {
		for _, kv := range list {
			if !IsPlaceholder(kv) {
				if !yield(kv, nil) {
					return
				}
				continue
			}
			r := runOf(kv)
			encoded := bufio.NewReaderSize(io.NewSectionReader(file, r.offset, r.bytes), blockBytes)
			for range r.rows {
				row, err := readRow(encoded)
				if !yield(row, err) || err != nil {
					return
				}
			}
		}
	}
}

// Count returns the number of rows that a list stands for.
func Count(list []*mvccpb.KeyValue) (rows int64) {
	for _, kv := range list {
		rows += max(runOf(kv).rows, 1)
	}
	return rows
}

// Bytes returns how much of a message is in a file.
func Bytes(message any) (bytes int) {
	switch m := message.(type) {
	case *pb.RangeResponse:
		return listBytes(m.GetKvs()...)
	case *pb.PutResponse:
		return listBytes(m.GetPrevKv())
	case *pb.DeleteRangeResponse:
		return listBytes(m.GetPrevKvs()...)
	case *pb.TxnResponse:
		for _, op := range m.GetResponses() {
			_, result := resultOf(op)
			bytes += Bytes(result)
		}
	}
	return bytes
}

func listBytes(list ...*mvccpb.KeyValue) (bytes int) {
	for _, kv := range list {
		if IsPlaceholder(kv) {
			bytes += int(max(runOf(kv).bytes, 0))
		}
	}
	return bytes
}
