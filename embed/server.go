// Package embed runs a Hawser server inside another program: alone and without a listener, or as a
// member of an ordinary cluster. It is the node of the hawser binary, with the same data directory.
//
// A server leaves signals, the garbage collector, global loggers and the default metrics registry
// alone, and several can share a process. But a fatal disk error ends the process, as in etcd: see
// [Config.OnFatal].
package embed

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/backup/s3"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/internal/inprocess"
	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/proxy"
)

// closeTimeout bounds the orderly part of a stop, as in the binary.
const closeTimeout = 30 * time.Second

// ErrMemberRemoved matches, with [errors.Is], the error of [Server.Err] or [Start] for a member that
// was removed from its cluster. Its data directory cannot serve again.
var ErrMemberRemoved = errors.New("embed: member removed")

// Server is a running server. Its methods are safe for concurrent use.
type Server struct {
	node            *node.Node
	log             *zap.Logger
	endpoint        *inprocess.Endpoint
	maxRequestBytes int
	// unregister withdraws the metrics, and cleanups run in reverse once the node has stopped.
	unregister func()
	cleanups   []func()

	requestStop context.CancelFunc
	failure     chan error
	// stopErr is set before stopped is closed.
	stopped chan struct{}
	stopErr error

	mu struct {
		sync.Mutex
		client  *clientv3.Client
		stopped bool
	}
}

// Start starts a server and returns when it serves. That needs a quorum, so start the members of a
// new cluster concurrently. ctx limits only the start. After an error nothing is running, listening,
// registered or locked. A failed first start also removes its data, unless that was imported or
// restored, or the member may have voted or joined. Relative paths refer to the working directory
// at the time of the call.
func Start(ctx context.Context, cfg *Config) (*Server, error) {
	if cfg == nil {
		return nil, errors.New("embed: the configuration is nil")
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	c, warnings, err := cfg.resolve()
	if err == nil {
		err = c.ResolvePaths()
	}
	if err != nil {
		return nil, fmt.Errorf("embed: invalid configuration: %w", err)
	}
	s := &Server{log: cfg.Logger, maxRequestBytes: c.MaxRequestBytes, failure: make(chan error, 1), stopped: make(chan struct{})}
	if s.log == nil {
		var closeLog func()
		if s.log, closeLog, err = c.NewLogger(); err != nil {
			return nil, fmt.Errorf("embed: %w", err)
		}
		s.cleanups = append(s.cleanups, closeLog)
	}
	for _, w := range warnings {
		s.log.Warn("configuration: " + w)
	}
	s.reportFatal(cfg.OnFatal)
	if err := s.start(ctx, c, cfg.Registerer); err != nil {
		return nil, public(errors.Join(err, s.stop()))
	}
	var running context.Context
	running, s.requestStop = context.WithCancel(context.Background())
	go s.run(running)
	return s, nil
}

// enableExit also prints the cause, so that a process without a log does not vanish in silence.
var enableExit = sync.OnceFunc(func() {
	logging.OnFatal(func(cause error) { fmt.Fprintln(os.Stderr, "hawser: fatal error:", config.PlainText(cause.Error())) })
	logging.EnableFatal()
})

func (s *Server) reportFatal(hook func(error)) {
	enableExit()
	s.cleanups = append(s.cleanups, logging.OnFatal(func(cause error) {
		s.log.Error("storage engine failed", zap.Error(cause))
		_ = s.log.Sync() // There is nowhere else to report.
	}))
	if hook != nil {
		s.cleanups = append(s.cleanups, logging.OnFatal(hook))
	}
}

func (s *Server) start(ctx context.Context, c config.Config, registerer prometheus.Registerer) (err error) {
	if registerer != nil { // Find a conflict before the node has data.
		unregister, err := register(registerer, proxy.NewMetrics().Registry())
		if err != nil {
			return err
		}
		unregister()
	}
	lifetime, end := context.WithCancel(context.Background())
	s.cleanups = append(s.cleanups, end)
	stores := s3.Opener{Lifetime: lifetime}
	s.node, err = node.Start(ctx, node.Config{
		Config: c, Embedded: true, Logger: s.log, FS: node.DiskFrom(ctx), Heap: sharedHeap{}, OpenBackups: stores.Open,
	})
	if err != nil {
		return err
	}
	s.endpoint = s.node.Endpoint()
	if registerer != nil {
		if s.unregister, err = register(registerer, s.node.Metrics()); err != nil {
			return err
		}
	}
	s.mu.client, err = s.newClient()
	return err
}

// run stops the server when it fails or ctx ends.
func (s *Server) run(ctx context.Context) {
	var fault error
	select {
	case fault = <-s.node.Err():
	case <-ctx.Done():
	}
	err := public(s.stop())
	if !errors.Is(err, ErrMemberRemoved) {
		s.stopErr = err
	}
	if fault == nil {
		select {
		case fault = <-s.node.Err(): // It failed while it stopped.
		default:
		}
	}
	if fault != nil {
		s.failure <- public(fault)
	}
	close(s.failure)
	close(s.stopped)
}

// stop ends whatever has started. The client outlives the node, so requests in flight get their responses.
func (s *Server) stop() (err error) {
	if s.unregister != nil {
		s.unregister()
	}
	if s.node != nil {
		ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
		defer cancel()
		err = s.node.Close(ctx)
	}
	s.closeClient()
	for i := len(s.cleanups) - 1; i >= 0; i-- {
		s.cleanups[i]()
	}
	return err
}

// public turns an error of the node into one of this package.
func public(err error) error {
	switch {
	case err == nil:
		return nil
	case node.WasRemoved(err):
		return fmt.Errorf("%w: %w", ErrMemberRemoved, err)
	}
	return fmt.Errorf("embed: %w", err)
}

// Err returns a channel that is closed when the server has stopped and freed its directory. If the
// server stopped by itself, the channel first delivers the cause, such as [ErrMemberRemoved].
func (s *Server) Err() <-chan error { return s.failure }

// Close transfers what the server leads, lets requests in flight finish, and stops it. It returns
// the same result each time. The removal of the member is no error here.
func (s *Server) Close() error {
	s.requestStop()
	<-s.stopped
	return s.stopErr
}

// ClientAddr returns the address of the first of [Config.ListenClientUrls], as HOST:PORT with the
// real port or as unix:PATH. It is empty if there is none.
func (s *Server) ClientAddr() string { return s.node.ClientAddr() }
