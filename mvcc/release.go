package mvcc

import pb "go.etcd.io/etcd/api/v3/etcdserverpb"

// maxReleaseKeyBytes keeps the requests that overload spares small.
const maxReleaseKeyBytes = 1 << 10

// MayReleaseLock reports whether the request deletes one key and does nothing else, perhaps after a
// compare of one key. Clients release locks and resign from elections in this way, and do not retry.
// Overload spares such requests, because a key that stays blocks all waiters.
func (r *Request) MayReleaseLock() bool {
	if r.Txn == nil {
		return deletesOneKey(r.DeleteRange)
	}
	if len(r.Txn.Compare) > 1 || len(r.Txn.Success) != 1 || len(r.Txn.Failure) > 0 {
		return false
	}
	for _, c := range r.Txn.Compare {
		if len(c.GetRangeEnd()) > 0 || len(c.GetKey())+len(c.GetValue()) > 2*maxReleaseKeyBytes {
			return false
		}
	}
	return deletesOneKey(r.Txn.Success[0].GetRequestDeleteRange())
}

func deletesOneKey(d *pb.DeleteRangeRequest) bool {
	return d != nil && len(d.RangeEnd) == 0 && len(d.Key) <= maxReleaseKeyBytes
}
