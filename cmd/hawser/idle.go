package main

import (
	"context"
	"sync"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/cmd/node"
)

// idleAfterRemoval stops a removed member that has --join, and waits for a signal. Its ports are free when it returns.
func (s service) idleAfterRemoval(ctx context.Context, srv server) error {
	s.lg.Warn("this member was removed from the cluster and stays idle; with --join, a restart would add it again")
	closing, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	_ = srv.Close(closing) // It repeats the removal, and the data is no longer needed.
	ctx, stop := context.WithCancel(ctx)
	var probes sync.WaitGroup
	defer probes.Wait()
	defer stop()
	probes.Go(func() {
		if err := node.Idle(ctx, node.Config{Config: s.cfg, Logger: s.lg}); err != nil {
			s.lg.Error("cannot answer health probes", zap.Error(err))
		}
	})
	select {
	case sig := <-s.signals:
		s.lg.Info("received signal; shutting down", zap.Stringer("signal", sig))
	case <-ctx.Done():
	}
	return nil
}
