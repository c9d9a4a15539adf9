package engine

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

type disk struct {
	vfs.File
	data           []byte
	writes, synced int
	failure        error
}

func (d *disk) Write(p []byte) (int, error) {
	d.data, d.writes = append(d.data, p...), d.writes+1
	return len(p), d.failure
}
func (d *disk) Sync() error                { d.synced = len(d.data); return nil }
func (d *disk) SyncData() error            { return d.Sync() }
func (d *disk) SyncTo(int64) (bool, error) { return true, d.Sync() }
func (d *disk) Close() error               { return d.Sync() }

func TestEverySyncCoversTheBufferOrFails(t *testing.T) {
	data := make([]byte, 3*tableBufferBytes+17)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	syncTo := func(f vfs.File) error { _, err := f.SyncTo(int64(len(data))); return err }
	for i, end := range []func(vfs.File) error{vfs.File.Sync, vfs.File.SyncData, vfs.File.Close, syncTo} {
		for _, failure := range []error{nil, errors.New("the disk is full")} {
			d := new(disk)
			f := bufferTable(d)
			for block := range slices.Chunk(data, 5000<<(2*i)) {
				if n, err := f.Write(block); n != len(block) || err != nil {
					t.Fatal(n, err)
				}
			}
			if full, err := f.SyncTo(tableBufferBytes); full || err != nil {
				t.Errorf("a sync of the first part: full %t, error %v", full, err)
			}
			d.failure = failure
			if err := end(f); err != failure || f.Sync() != failure || d.writes != 4 || !bytes.Equal(d.data[:d.synced], data) {
				t.Errorf("call %d: error %v, %d writes, %d bytes synced", i, err, d.writes, d.synced)
			}
		}
	}
}
