package main

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/internal/logging"
)

// drainTimeout bounds how long a stop waits for requests under way; below the
// 90 s after which systemd kills.
const drainTimeout = 30 * time.Second

// server is a running node, as the command needs it.
type server interface {
	// ClientAddr is the address that clients connect to, port included.
	ClientAddr() string
	// Err delivers the fault that ended the node, if one does.
	Err() <-chan error
	// Close drains and stops. It is called once.
	Close(ctx context.Context) error
}

// loadFunc reads the configuration of a node or of a proxy.
type loadFunc func(environ []string) (c config.Config, warnings []string, err error)

// startFunc starts a node and returns when it serves. After an error, the server must not be used.
type startFunc func(ctx context.Context, c config.Config, lg *zap.Logger) (server, error)

// service is a member or a proxy, from its start to its end.
type service struct {
	*app
	cfg config.Config
	lg  *zap.Logger
}

// serve runs a server until a signal or a fault ends it. A signal during the
// start ends the start. A second signal ends the drain.
func serve(ctx context.Context, a *app, load loadFunc, start startFunc) error {
	c, warnings, err := load(a.environ)
	if err != nil {
		return failf(exitUsage, "invalid configuration:\n%w", err)
	}
	signal.Ignore(syscall.SIGPIPE) // A server outlives the reader of its log.
	if !hasTerminal() {
		signal.Ignore(syscall.SIGHUP) // Its sender expects a reload, and systemd would not restart the server.
	}
	lg, syncLog, err := c.NewLogger()
	if err != nil {
		return failf(exitFailed, "%w", err)
	}
	defer syncLog()
	defer logging.OnFatal(func(cause error) { lg.Error("storage engine failed", zap.Error(cause)) })()
	for _, w := range warnings {
		lg.Warn("configuration: " + w)
	}
	build := config.ThisBuild()
	lg.Info("starting hawser",
		zap.String("version", build.Version), zap.String("commit", build.Commit), zap.String("go", build.Go),
		zap.String("name", c.Name), zap.String("data-dir", c.DataDir))

	defer holdBallast(a.environ)()

	return service{a, c, lg}.run(ctx, start)
}

// hasTerminal reports whether the process has a controlling terminal.
func hasTerminal() bool {
	terminal, err := os.Open("/dev/tty")
	if err == nil {
		_ = terminal.Close() // Nothing was written.
	}
	return err == nil
}

// run starts the node, and serves. A signal ends the start; if it came too late for that, the node has started all the
// same, and is stopped. Another signal ends the waiting.
func (s service) run(ctx context.Context, start startFunc) error {
	starting, cancel := context.WithCancel(ctx)
	var srv server
	started := begin(func() (err error) {
		defer cancel()
		srv, err = start(starting, s.cfg, s.lg)
		return err
	})
	select {
	case err := <-started:
		if err != nil {
			s.lg.Error("failed to start", zap.Error(err))
			return failf(exitFailed, "cannot start: %w", err)
		}
		return s.serveUntilEnd(ctx, srv)
	case sig := <-s.signals:
		s.lg.Info("received signal during start; stopping", zap.Stringer("signal", sig))
		cancel()
	}
	switch second, err := s.awaitOrSignal(started); {
	case second != nil:
		return failf(exitFailed, "second signal received during startup; exiting now")
	case err != nil:
		return nil // it was asked to end, and has
	}
	return s.stop(ctx, srv)
}

// awaitOrSignal returns the result of some work, or a signal that comes first and is no part of the one just received.
func (s service) awaitOrSignal(done <-chan error) (os.Signal, error) {
	for first := time.Now(); ; {
		select {
		case err := <-done:
			return nil, err
		case sig := <-s.signals:
			if time.Since(first) >= s.sameSignal {
				return sig, nil
			}
		}
	}
}

// serveUntilEnd returns when a signal or a fault has ended the node.
func (s service) serveUntilEnd(ctx context.Context, srv server) error {
	s.lg.Info("ready to serve client requests", zap.String("address", srv.ClientAddr()))
	if _, err := daemon.SdNotify(false, daemon.SdNotifyReady); err != nil {
		s.lg.Warn("failed to notify systemd of readiness", zap.Error(err))
	}
	select {
	case sig := <-s.signals:
		s.lg.Info("received signal; shutting down", zap.Stringer("signal", sig))
		return s.stop(ctx, srv)
	case fault := <-srv.Err():
		if fault == nil {
			fault = errors.New("the node stopped unexpectedly")
		}
		if node.WasRemoved(fault) {
			if len(s.cfg.Join) > 0 {
				return s.idleAfterRemoval(ctx, srv)
			}
			// Exit 0, as etcd does, so that a service manager does not restart the node.
			s.lg.Warn(fault.Error())
			return s.stop(ctx, srv)
		}
		s.lg.Error("the node failed", zap.Error(fault))
		err := s.stop(ctx, srv)
		if !errors.Is(err, fault) { // else it tells of the fault already
			err = errors.Join(fault, err)
		}
		return failf(exitFailed, "%w", err)
	}
}

// stop drains and ends the node. Another signal or drainTimeout ends the draining.
func (s service) stop(ctx context.Context, srv server) error {
	if _, err := daemon.SdNotify(false, daemon.SdNotifyStopping); err != nil {
		s.lg.Warn("failed to notify systemd of shutdown", zap.Error(err))
	}
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	switch second, err := s.awaitOrSignal(begin(func() error { return srv.Close(ctx) })); {
	case second != nil:
		return failf(exitFailed, "second signal (%s) received during shutdown; exiting without waiting for in-flight requests", second)
	case err != nil && !node.WasRemoved(err):
		s.lg.Error("failed to stop cleanly", zap.Error(err))
		return failf(exitFailed, "stop: %w", err)
	}
	s.lg.Info("stopped")
	return nil
}
