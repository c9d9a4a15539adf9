package proxy

import (
	"context"
	"errors"
	"io"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proxy/guard"
)

// oneFile is a storage whose snapshot is an empty file.
type oneFile struct {
	Storage
	closed bool
}

func (f *oneFile) SaveSnapshot(context.Context, uint64, func()) (SnapshotFile, error) {
	return emptyFile{f: f}, nil
}

type emptyFile struct {
	f *oneFile
}

func (emptyFile) Send(io.Writer) error { return nil }

func (emptyFile) Size() int64 { return 0 }

func (e emptyFile) Close() error {
	e.f.closed = true
	return nil
}

// A gate that withholds a snapshot does so at its first message.
func TestASnapshotIsClosedWhetherOrNotItIsSent(t *testing.T) {
	for _, want := range []error{nil, guard.ErrLeftTenant} {
		storage := new(oneFile)
		server := &maintenanceServer{service: service{Config: &Config{Storage: storage, Logger: zap.NewNop()}}}
		_, err := server.serveSnapshot(t.Context(), SnapshotCall{Send: func(*pb.SnapshotResponse) error { return want }})
		if !errors.Is(err, want) || !storage.closed {
			t.Errorf("Send returns %v: got %v, file closed: %v", want, err, storage.closed)
		}
	}
}
