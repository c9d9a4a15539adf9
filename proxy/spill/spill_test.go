package spill

import (
	"bytes"
	"errors"
	"io"
	"os"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/internal/scratch"
)

// faultyFile counts reads, and fails the one with the number failing.
type faultyFile struct {
	io.ReaderAt
	reads, failing int
}

func (f *faultyFile) ReadAt(p []byte, offset int64) (int, error) {
	f.reads++
	if f.reads == f.failing {
		return 0, os.ErrInvalid
	}
	return f.ReaderAt.ReadAt(p, offset)
}

func TestAResponseIsReadAsItIsSentAndIsWholeOrUndecodable(t *testing.T) {
	const blocks = 10
	var content bytes.Buffer
	w := Writer{File: &content}
	want := &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: 7}, Count: 3}
	spilled := proto.CloneOf(want)
	for i := range byte(3) {
		kv := &mvccpb.KeyValue{Key: []byte{i}, Value: bytes.Repeat([]byte{i}, 3*blockBytes), Version: 1}
		want.Kvs = append(want.Kvs, kv)
		spilled.Kvs, _ = w.Append(spilled.Kvs, 2, kv) // A bytes.Buffer has no errors.
	}
	if len(spilled.Kvs) != 1 || Count(spilled.Kvs) != 3 || Bytes(spilled) != content.Len() {
		t.Fatalf("%d bytes became %v", content.Len(), spilled)
	}
	for failing := range blocks + 1 {
		file := &faultyFile{ReaderAt: bytes.NewReader(content.Bytes())}
		released := make(chan bool, 2)
		buffers, err := Encode(spilled, file, func() { released <- true })
		if err != nil {
			t.Fatal(err)
		}
		if invariants.Enabled { // Its check has read the file.
			file.reads = 0
		}
		file.failing = failing
		reader := buffers.Reader()
		buffers.Free()
		if file.reads > 1 || len(released) > 0 {
			t.Fatalf("before it is sent: %d reads, %d releases", file.reads, len(released))
		}
		encoded, _ := io.ReadAll(reader)
		got := new(pb.RangeResponse)
		err = proto.Unmarshal(encoded, got)
		if (err == nil) != (failing == 0) || err == nil && !proto.Equal(got, want) || file.reads != blocks || len(released) == 0 {
			t.Errorf("read %d of %d fails: %d keys, %d releases, %v", failing, file.reads, len(got.Kvs), len(released), err)
		}
	}
}

func TestPrincipalsLeaveSpaceAndFilesToOthers(t *testing.T) {
	dir := t.TempDir()
	pool := NewPool(scratch.Space{Dir: dir}, 8*grantBytes, func(error) {})
	var open []*File
	write := func(principal string, grants int, want error) {
		t.Helper()
		f, err := pool.Create(principal)
		if err == nil {
			_, err = f.Write(make([]byte, grants*grantBytes))
			if err == nil {
				open = append(open, f)
			} else {
				f.Close()
			}
		}
		if !errors.Is(err, want) {
			t.Fatalf("%d MiB of %s: %v, want %v", grants, principal, err, want)
		}
	}
	write("a", 5, ErrUnavailable)
	write("a", 4, nil)
	write("a", 1, ErrBusy)
	write("b", 2, nil)
	for range maxFiles/2 - 1 {
		write("c", 0, nil)
	}
	write("c", 0, ErrBusy)
	write("d", 1, nil)
	if names, err := os.ReadDir(dir); err != nil || len(names) > 0 {
		t.Errorf("the directory has %v: %v", names, err)
	}
	for _, f := range open {
		f.Close()
	}
	if pool.Bytes() != 0 || pool.files.Taken() != 0 {
		t.Errorf("%d bytes and %d files are still held", pool.Bytes(), pool.files.Taken())
	}
}
