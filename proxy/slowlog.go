package proxy

import (
	"context"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/stages"
	"github.com/hawser-kv/hawser/proxy/audit"
	"github.com/hawser-kv/hawser/proxy/origin"
	"github.com/hawser-kv/hawser/proxy/spill"
)

// logSlow logs a slow request as etcd does (etcd/X11), keys but no values.
func (c *calls) logSlow(ctx context.Context, method string, took time.Duration, req, resp any, err error) {
	remote := audit.KeyText([]byte(origin.Address(ctx)))
	fields := []zap.Field{zap.Duration("time spent", took), zap.String("remote", remote), zap.String("response type", method)}
	if who, _ := c.Guard.Who(ctx); who.User != "" {
		fields = append(fields, zap.String("user", audit.KeyText([]byte(who.User))))
	}
	if err != nil {
		fields = append(fields, zap.String("error", audit.KeyText([]byte(status.Convert(err).Message()))))
	}
	if m, ok := req.(proto.Message); ok {
		fields = append(fields, zap.Int("request size", proto.Size(m)))
	}
	if m, ok := resp.(proto.Message); ok && m.ProtoReflect().IsValid() {
		fields = append(fields, zap.Int("response size", proto.Size(m)+spill.Bytes(m)))
	}
	switch r := req.(type) {
	case *pb.RangeRequest:
		fields = append(fields, zap.String("key", audit.KeyText(r.Key)), zap.String("range end", audit.KeyText(r.RangeEnd)), zap.Int64("limit", r.Limit))
	case *pb.PutRequest:
		fields = append(fields, zap.String("key", audit.KeyText(r.Key)), zap.Int("value size", len(r.Value)))
	case *pb.DeleteRangeRequest:
		fields = append(fields, zap.String("key", audit.KeyText(r.Key)), zap.String("range end", audit.KeyText(r.RangeEnd)))
	case *pb.TxnRequest:
		fields = append(fields, zap.Int("compares", len(r.Compare)), zap.Int("success", len(r.Success)), zap.Int("failure", len(r.Failure)))
	}
	spent := stages.StopwatchFrom(ctx).Finish()
	for _, s := range stages.Stages {
		fields = append(fields, zap.Duration(s.String(), spent.Spent(s)))
	}
	if spent.Node != 0 {
		fields = append(fields, zap.String("forwarded to", strconv.FormatUint(spent.Node, 16)))
	}
	c.Logger.Warn("request stats", fields...)
}
