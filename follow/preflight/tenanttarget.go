package preflight

import (
	"bytes"
	"fmt"

	"github.com/dustin/go-humanize"

	"github.com/hawser-kv/hawser/internal/tenancy"
)

// checkTarget has the checks for a follower that is a tenant (R19), in place of those of a cluster's users and settings.
func (r *report) checkTarget() {
	if r.Status == nil {
		r.add(note, "users-not-copied", "clients must log in as users of the tenant, each of which can read all its keys", "")
	}
	jump := r.Source.Revision - r.Cluster.Revision
	if jump > tenancy.MaxCutoverJump {
		r.add(warning, "revision-jump", fmt.Sprintf("this cluster's revision jumps by about %d; a forced promotion from before "+
			"the jump must add that to --bump-revision, or the revisions of all tenants go backwards", jump), "Take a backup after the load, and let any standbys catch up.")
	}
	for _, q := range r.Cluster.Policy.GetQuotas() {
		if used := r.Source.UsedBytes; bytes.HasPrefix(r.Cluster.Prefix, q.Prefix) && q.GetBytes() > 0 && q.GetBytes() < used {
			r.add(warning, "tenant-quota", fmt.Sprintf("the source holds %s with its history, and the tenant's quota for live data is %s",
				humanize.IBytes(uint64(used)), humanize.IBytes(uint64(q.GetBytes()))), `If the keys do not fit, raise it with "hawser quota set".`)
		}
	}
}
