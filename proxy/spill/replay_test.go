package spill

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"strconv"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

func TestAReplayEqualsAFileOrFails(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var rows []*mvccpb.KeyValue
	read := func(from []byte, n int64) ([]*mvccpb.KeyValue, []byte, error) {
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
