package admin

import (
	"github.com/hawser-kv/hawser/internal/extension"
	"github.com/hawser-kv/hawser/proxy/router"
)

// extensions are what the parts of a Config offer beyond their released interfaces. Each may be nil.
type extensions struct {
	backupProgress BackupProgress
	followProgress FollowProgress
	rangeChecker   RangeChecker
	followChecker  FollowChecker
	followers      extension.TenantFollowers[Follower]
	leaseLister    extension.LeaseLister
	reader         rangeReader
}

var _ rangeReader = (*router.Router)(nil)

func extensionsOf(cfg *Config) (x extensions) {
	x.backupProgress, _ = cfg.Placement.(BackupProgress)
	x.followProgress, _ = cfg.Placement.(FollowProgress)
	x.rangeChecker, _ = cfg.Placement.(RangeChecker)
	x.followChecker, _ = cfg.Follower.(FollowChecker)
	x.followers, _ = cfg.Follower.(extension.TenantFollowers[Follower])
	x.leaseLister, _ = cfg.Tenants.(extension.LeaseLister)
	x.reader, _ = cfg.Router.(rangeReader)
	return x
}
