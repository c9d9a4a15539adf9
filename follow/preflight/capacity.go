package preflight

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/dustin/go-humanize"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

func (r *report) checkRequestLimits() {
	if theirs := r.Source.MaxRequestBytes; theirs > 0 {
		r.add(warning, "max-request-bytes", fmt.Sprintf("the source accepts requests of at least %d bytes, and this server only %d",
			theirs, r.Cluster.MaxRequestBytes), "Give every member and proxy the source's --max-request-bytes.")
	}
	if r.Source.MoreTxnOps {
		r.add(warning, "max-txn-ops", fmt.Sprintf("the source accepts transactions of more than %d operations, and this server does not",
			r.Cluster.MaxTxnOps), "Give every member and proxy the source's --max-txn-ops.")
	}
}

func (r *report) checkSpace() {
	var quota, compactions int64
	complete := true
	for _, e := range r.Source.Endpoints {
		if complete = complete && e.Metrics != nil; e.Metrics != nil {
			quota, compactions = max(quota, e.Metrics.QuotaBytes), compactions+e.Metrics.Compactions
		}
	}
	const remedy = "Set --quota-backend-bytes on every member."
	size := func(bytes int64) string { return humanize.IBytes(uint64(max(bytes, 0))) }
	switch ours := r.Cluster.QuotaBytes; {
	case ours > 0 && ours < r.Source.UsedBytes:
		r.add(warning, "backend-quota", fmt.Sprintf("the source holds %s, and this server's quota is %s", size(r.Source.UsedBytes), size(ours)), remedy)
	case r.Source.NoQuota:
	case ours > 0 && ours < quota:
		r.add(warning, "backend-quota", fmt.Sprintf("the source's quota is %s, and this server's only %s", size(quota), size(ours)), remedy)
	case ours == 0 && quota > 0 && r.Source.Hawser: // etcd always has one.
		r.add(warning, "backend-quota", fmt.Sprintf("the source has a quota of %s, and this server none", size(quota)), remedy)
	}
	if complete && r.Source.Compacted && compactions == 0 && !r.Cluster.AutoCompaction {
		r.add(warning, "auto-compaction", "the source is compacted, but by no client since its members started, and this server does not "+
			"compact by itself: history may grow without end after the promotion", "Give every member the source's --auto-compaction-mode and --auto-compaction-retention.")
	}
}

func (r *report) checkPolicies() {
	const backupRemedy = `Set backup-url with "hawser cluster set", to a location of its own.`
	switch {
	case r.Cluster.ScheduledBackups:
	case r.Source.ScheduledBackups:
		r.add(warning, "backups", "the source has scheduled backups, and this cluster has none", backupRemedy)
	case r.Source.Host != 0:
		r.add(note, "backups", "this cluster has no scheduled backups, and those of the tenant's cluster get no new data after the promotion", backupRemedy)
	case !r.Source.Hawser:
		r.add(note, "backups", "this cluster has no scheduled backups, and jobs that back up etcd get no new data after the promotion", backupRemedy)
	}
	var prefixes, users, rules []string
	for _, theirs := range r.Source.Rules { // Only names are compared, because each site has labels of its own.
		if name := theirs.GetRule().GetName(); r.Cluster.Rules.Named(name) == nil {
			rules = append(rules, fmt.Sprintf("%.100q", name))
		}
	}
	for _, theirs := range r.Source.Quotas {
		if !slices.ContainsFunc(r.Cluster.Policy.GetQuotas(), func(q *placementpb.PrefixQuota) bool {
			return bytes.Equal(q.Prefix, theirs.Prefix) && q.GetBytes() == theirs.Bytes && q.GetKeys() == theirs.Keys
		}) {
			prefixes = append(prefixes, fmt.Sprintf("%.100q", theirs.Prefix))
		}
	}
	for _, theirs := range r.Source.Limits {
		if !slices.ContainsFunc(r.Cluster.Policy.GetLimits(), func(l *placementpb.UserLimit) bool {
			return l.User == theirs.User && l.GetRequestsPerSecond() == theirs.GetRequestsPerSecond() && l.GetBytesPerSecond() == theirs.GetBytesPerSecond() &&
				l.GetWatchers() == theirs.GetWatchers() && l.GetLeases() == theirs.GetLeases()
		}) {
			users = append(users, fmt.Sprintf("%.100q", theirs.User))
		}
	}
	if len(prefixes) > 0 {
		r.add(warning, "quotas", "the source's quotas for these prefixes are missing or different here: "+risk.Few(prefixes, shownNames), `Copy them with "hawser quota set".`)
	}
	if len(users) > 0 {
		r.add(warning, "limits", "the source's limits for these users are missing or different here: "+risk.Few(users, shownNames), `Copy them with "hawser limit set".`)
	}
	if len(rules) > 0 {
		r.add(warning, "rules", "these placement rules of the source are missing here: "+risk.Few(rules, shownNames), `Set them with "hawser rule set".`)
	}
}
