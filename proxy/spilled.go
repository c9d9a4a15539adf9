package proxy

import (
	"cmp"
	"context"
	"iter"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding/gzip"

	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/spill"
)

// enableSpilling lets large responses use Config.Scratch.
func (s *Server) enableSpilling() {
	pool := spill.NewPool(s.cfg.Scratch, spill.MaxBytes, func(err error) {
		s.httpLog.Warn("cannot use a scratch file for a large response", zap.Error(err))
	})
	spills := s.cfg.Metrics.counter("hawser_responses_spilled_total", "Scratch files created for responses that did not fit in memory.")
	s.cfg.Metrics.factory.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "hawser_responses_spilled_bytes", Help: "Disk space that the scratch files of responses hold.",
	}, func() float64 { return float64(pool.Bytes()) })
	if s.cfg.Scratch.Dir == "" {
		return
	}
	s.cfg.Router.Responses().CreateFile = func(principal string) (router.ScratchFile, error) {
		file, err := pool.Create(principal)
		if err != nil {
			return nil, err
		}
		spills.Inc()
		return file, nil
	}
}

// isCompressed reports whether gRPC compresses the responses of a stream.
func isCompressed(ctx context.Context) bool {
	stream, ok := grpc.ServerTransportStreamFromContext(ctx).(interface{ SendCompress() string })
	return ok && stream.SendCompress() == gzip.Name
}

// spill writes events to a new scratch file, if the stream's client may see them.
func (p *packedResponse) spill(ctx context.Context, share *router.Share, events iter.Seq2[[]byte, error], stream *clientStream) (err error) {
	p.fileBytes = 0
	p.file, err = share.CreateFile()
	if err != nil {
		return err
	}
	for piece, err := range events {
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		if err := stream.prepare(piece); err != nil {
			return err
		}
		p.fileBytes += int64(len(piece))
		if p.fileBytes > MaxSendBytes {
			return &router.ResponseTooLargeError{Bytes: p.fileBytes, Max: MaxSendBytes}
		}
		if _, err := p.file.Write(piece); err != nil {
			return err
		}
	}
	return nil
}
