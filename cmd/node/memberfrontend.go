package node

import (
	"github.com/hawser-kv/hawser/backup/export"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/keyspace"
	"github.com/hawser-kv/hawser/proxy/remote"
)

// memberData is the keyspace.LocalData of a member.
type memberData struct {
	*mvcc.Store
	c *Core
}

func (d memberData) Damaged(rangeID uint64) bool { return d.c.Ranges.Damaged.Has(rangeID) }
func (d memberData) NewSorter() mvcc.Sorter      { return d.c.newSorter() }

func (d memberData) ReadLatest(pieces []rangepb.Piece, read func(*mvcc.Latest) error) error {
	return d.c.Ranges.Readers.Steady(pieces, func() error { return read(d.Latest()) }, nil)
}

// openMemberFrontend makes a frontend that serves from the local replicas where it can.
func (c *Core) openMemberFrontend() *Frontend {
	kc := keyspace.Config{
		Ranges: remote.Config{
			Local: c.Ranges, Transfer: c.Ranges.Leaders.Transfer, Deposit: c.Ranges.Deposit,
			ReplacedAfter: c.cfg.electionTimeout(), RetryReads: c.Ranges.Readers.Expire,
		},
		Router: c.cfg.Router, History: &c.history.all, Local: memberData{c.MVCC, c},
	}
	f := openFrontend(c.session, localData{
		quota: c.Quota, lowSpace: c.LowSpace, moved: func(id uint64, name string, open bool) { c.events.TenantMove(id, name, open) },
		failed: c.engine.Fault.Failed(), err: c.Err, load: c.NodeLoad,
		recover: c.Ranges.Recover,
		hasher:  &c.Integrity.Hasher, pin: export.ForScan(c.engine, c.Ranges.PinVersions), backups: &c.cfg.Backups,
	}, kc)
	f.Policy.Meters.Meter = newMeter(c)
	f.Outages = newMemberOutages(c, f)
	c.cfg.pacer.Count(func() int64 { return f.Router.Pending() + c.Remote.Pending() })
	c.Remote.AcceptDelegation(f.Router.Delegated())
	return f
}
