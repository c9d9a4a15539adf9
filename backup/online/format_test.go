package online

import (
	"context"
	"encoding/binary"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// fixedServer answers every Backup call with one response, and any other call with an empty one.
type fixedServer struct {
	grpc.ClientStream
	response *adminpb.BackupResponse
	streams  int
	sent     bool
}

func (*fixedServer) Invoke(context.Context, string, any, any, ...grpc.CallOption) error { return nil }
func (*fixedServer) SendMsg(any) error                                                  { return nil }
func (*fixedServer) CloseSend() error                                                   { return nil }

func (s *fixedServer) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	s.streams++
	s.sent = false
	return s, nil
}

func (s *fixedServer) RecvMsg(m any) error {
	if s.sent {
		return io.EOF
	}
	s.sent = true
	proto.Merge(m.(proto.Message), s.response)
	return nil
}

// Release 0.6.0 reads the formats 1 and 2, and reports any other as newer.
func TestOnlySourceRevisionsNeedFormat3(t *testing.T) {
	for name, c := range map[string]struct {
		bytesBefore       int
		source            int64
		tenant, increment bool
		format            uint32
		streams           int
	}{
		"none":                   {bytesBefore: 1 << 20, format: 1, streams: 1},
		"none in an increment":   {bytesBefore: 1 << 20, tenant: true, increment: true, format: 1, streams: 1},
		"in the first block":     {source: 3, format: 3, streams: 1},
		"late":                   {bytesBefore: 1 << 20, source: 3, tenant: true, format: 3, streams: 1},
		"late, without a tenant": {bytesBefore: 1 << 20, source: 3, format: 3, streams: 2},
		"late in an increment":   {bytesBefore: 1 << 20, source: 3, increment: true, format: 3, streams: 2},
	} {
		t.Run(name, func(t *testing.T) {
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			users, err := proto.Marshal(&placementpb.AuthSnapshot{Tenants: []*placementpb.Tenant{{SourceRevisions: c.tenant}}})
			must(err)
			server := &fixedServer{response: &adminpb.BackupResponse{
				Header: &adminpb.BackupHeader{Revision: 9, Auth: users},
				Versions: []*adminpb.BackupVersion{
					{Key: []byte("a"), Value: make([]byte, c.bytesBefore), Revision: 8, CreateRevision: 8, Version: 1},
					{Key: []byte("b"), Revision: 9, CreateRevision: 2, Version: 2, Origin: 1, SourceRevision: c.source},
				},
			}}
			path, cluster := t.TempDir(), Cluster{Conn: server, Timeout: time.Minute}
			dir, err := archive.Lock(path)
			must(err)
			defer dir.Close()
			var head *archive.Head
			if c.increment {
				head, err = dir.NewWriter().Commit(nil, archive.Summary{Revision: 1}, archive.State{})
				must(err)
				head, err = cluster.AddIncrement(t.Context(), dir, head)
			} else {
				head, err = cluster.AddFull(t.Context(), dir, Succession{}, time.Hour)
			}
			must(err)
			file, err := os.ReadFile(filepath.Join(path, head.File.Name()))
			must(err)
			if format := binary.BigEndian.Uint32(file[8:]); format != c.format || server.streams != c.streams {
				t.Errorf("format %d after %d streams, want %d after %d", format, server.streams, c.format, c.streams)
			}
			files, err := archive.List(path)
			must(err)
			point, err := files.Find(archive.Selector{})
			must(err)
			var sources []int64
			must(point.Versions(func(int) error { return nil }, func(v *mvcc.Version) error {
				sources = append(sources, v.SourceRevision)
				return nil
			}))
			if len(sources) != 2 || sources[1] != c.source {
				t.Errorf("the source revisions are %v", sources)
			}
		})
	}
}
