package node

import (
	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/internal/extension"
	"github.com/hawser-kv/hawser/internal/storage/gc"
	"github.com/hawser-kv/hawser/placement"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/host"
	"github.com/hawser-kv/hawser/range/raftgroup"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/range/store"
)

// A released interface cannot gain methods, so components accept values without the later ones. A server needs them all.
var (
	_ raftgroup.Restorer = (*placement.Service)(nil)

	_ extension.ExciseGuard[pebble.KeyRange] = (*engine.Engine)(nil)
	_ extension.VersionPinner                = (*host.Host)(nil)
	_ gc.Store                               = compacting{}

	_ store.Refuser = (*deposit.Request)(nil)
	_ store.Refuser = raftgroup.Received{}
	_ store.Refuser = (*replica.AskStatus)(nil)
	_ store.Refuser = (*replica.Latch)(nil)
	_ store.Refuser = replica.Stop{}
	_ store.Refuser = (*replica.Transfer)(nil)
	_ store.Refuser = (*replica.Write)(nil)
)
