package main

import (
	"cmp"
	"errors"
	"time"

	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

const tenantSettingsHelp = `

These are what "tenant create" gives a new tenant, unless its flags say otherwise:

  tenant-quota-bytes=SIZE|none       the quota of its prefix, unless that has one
  tenant-quota-keys=N|none
  tenant-requests-per-second=N|none  its limits
  tenant-bytes-per-second=SIZE|none
  tenant-watchers=N|none
  tenant-leases=N|none
  tenant-history-quota=SIZE|none     the most history that it may keep
  tenant-retention=DURATION          the age at which its history is compacted`

var tenantSettings = []setting{
	tenantBound("tenant-quota-bytes", sizeBound, func(d *adminpb.TenantDefaults) **int64 { return &d.QuotaBytes }),
	tenantBound("tenant-quota-keys", countBound, func(d *adminpb.TenantDefaults) **int64 { return &d.QuotaKeys }),
	tenantBound("tenant-requests-per-second", countBound, func(d *adminpb.TenantDefaults) **int64 { return &d.RequestsPerSecond }),
	tenantBound("tenant-bytes-per-second", sizeBound, func(d *adminpb.TenantDefaults) **int64 { return &d.BytesPerSecond }),
	tenantBound("tenant-watchers", countBound, func(d *adminpb.TenantDefaults) **int64 { return &d.Watchers }),
	tenantBound("tenant-leases", countBound, func(d *adminpb.TenantDefaults) **int64 { return &d.Leases }),
	tenantBound("tenant-history-quota", sizeBound, func(d *adminpb.TenantDefaults) **int64 { return &d.HistoryBytes }),
	fieldSetting("tenant-retention", func(s *adminpb.ClusterSettings) **int64 { return &tenantDefaultsIn(s).RetentionSeconds }, parseRetention,
		func(seconds int64) string { return delayText(1000 * uint64(seconds)) }),
}

func parseRetention(text string) (*int64, error) {
	d, err := clock.ParseDuration(text)
	if err != nil || d < time.Second || d%time.Second != 0 {
		return nil, errors.New("must be a duration of whole seconds and at least 1s, such as 90s or 24h")
	}
	return new(int64(d / time.Second)), nil
}

func tenantBound(name string, kind boundKind, field func(*adminpb.TenantDefaults) **int64) setting {
	return fieldSetting(name, func(s *adminpb.ClusterSettings) **int64 { return field(tenantDefaultsIn(s)) }, kind.parse, kind.text)
}

func tenantDefaultsIn(s *adminpb.ClusterSettings) *adminpb.TenantDefaults {
	s.TenantDefaults = cmp.Or(s.TenantDefaults, &adminpb.TenantDefaults{})
	return s.TenantDefaults
}
