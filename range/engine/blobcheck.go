package engine

import (
	"context"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/blob"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/colblk"
)

// The index of a blob file is a columnar block. One column has the offsets of all value blocks,
// followed by the end of the last.
const (
	blobIndexHeaderBytes   = 4
	blobIndexOffsetsColumn = 1
)

// verify reads every block of a blob file.
func (b *blobFS) verify(name string) (err error) {
	f, err := b.Open(name)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	readable, err := sstable.NewSimpleReadable(f)
	if err != nil {
		return err
	}
	// Closing the reader would only close f.
	r, err := blob.NewFileReader(context.Background(), readable, blob.FileReaderOptions{})
	if err != nil {
		return err
	}
	index, err := r.ReadIndexBlock(context.Background(), block.NoReadEnv, nil)
	if err != nil {
		return err
	}
	defer index.Release()
	var columns colblk.BlockDecoder
	columns.Init(index.BlockData(), blobIndexHeaderBytes)
	offsets := colblk.DecodeColumn(&columns, blobIndexOffsetsColumn, columns.Rows()+1, colblk.DataTypeUint, colblk.DecodeUnsafeUints)
	var buf []byte
	for i := range columns.Rows() {
		n := int(offsets.At(i+1) - offsets.At(i))
		buf = slices.Grow(buf[:0], n)[:n]
		if _, err := f.ReadAt(buf, int64(offsets.At(i))); err != nil {
			return err
		}
	}
	return nil
}
