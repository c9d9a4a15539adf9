package spill

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"strconv"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

func TestAReplayEqualsAFileOrFails(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var rows []*mvccpb.KeyValue
	read := func(from []byte, n int64, _ bool) ([]*mvccpb.KeyValue, []byte, error) {
		first, err := strconv.ParseInt(string(from), 10, 64)
		return rows[first : first+n], strconv.AppendInt(nil, first+n, 10), err
	}
	var held int64
	replay := NewReplay([]byte("0"), read, func(bytes int64) error {
		held += bytes
		return nil
	})
	var file bytes.Buffer
	writer := Writer{File: io.MultiWriter(&file, replay)}
	const largestValue = 50_000
	for i := range 2*replayPageRows + 100 {
		kv := &mvccpb.KeyValue{Key: []byte(strconv.Itoa(i)), Version: 1}
		if i > 2*replayPageRows {
			kv.Value = make([]byte, random.IntN(largestValue))
		}
		rows = append(rows, kv)
		if err := writer.Write(2, kv); err != nil {
			t.Fatal(err)
		}
	}
	if held < 2*replayPageBytes || held > 2*(replayPageBytes+largestValue) {
		t.Errorf("it holds %d bytes for a list of %d", held, file.Len())
	}
	for range 50 {
		offset := random.IntN(file.Len())
		got := make([]byte, random.IntN(2*replayPageBytes))
		want := file.Bytes()[offset:min(offset+len(got), file.Len())]
		n, err := replay.ReadAt(got, int64(offset))
		if !bytes.Equal(got[:n], want) || errors.Is(err, io.EOF) != (n < len(got)) {
			t.Fatalf("%d bytes at %d: %d that differ, or the wrong error %v", len(got), offset, n, err)
		}
	}
	rows[len(rows)-1].Version++
	if _, err := io.Copy(io.Discard, io.NewSectionReader(replay, 0, writer.Size)); !errors.Is(err, errChanged) {
		t.Errorf("after a change of a row: %v", err)
	}
}

func TestPaddingOfAnySizeDecodes(t *testing.T) {
	for _, around := range []int{152, 16 << 10, 32 << 10} {
		for size := around - 150; size < around+150; size++ {
			var message []byte
			for len(message) < size {
				message = append(message, padding(size-len(message))...)
			}
			var resp pb.RangeResponse
			if err := proto.Unmarshal(message, &resp); err != nil || len(message) != size || len(resp.Kvs) > 0 {
				t.Fatalf("padding of %d bytes has %d, and %d keys: %v", size, len(message), len(resp.Kvs), err)
			}
		}
	}
}
