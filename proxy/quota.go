package proxy

import "github.com/hawser-kv/hawser/mvcc"

// QuotaCharge reports whether a request is subject to the quota and to NOSPACE, and how many bytes
// it counts for.
func QuotaCharge(req *mvcc.Request) (bytes int64, charged bool) {
	if !putsSomething(req) {
		return 0, false
	}
	return putBytes(req), true
}
