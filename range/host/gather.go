package host

import "github.com/hawser-kv/hawser/range/replica"

// Beyond these a write is worth a round of its own, and small ones must not wait for it.
const (
	smallWriteOps   = 8
	smallWriteBytes = 32 << 10
)

// isSmallWrite is the store's Config.Gathers.
func isSmallWrite(item any) bool {
	w, ok := item.(*replica.Write)
	if !ok || len(w.Req.Txn.GetSuccess()) > smallWriteOps {
		return false
	}
	size := len(w.Req.Put.GetValue())
	for _, op := range w.Req.Txn.GetSuccess() {
		size += len(op.GetRequestPut().GetValue())
	}
	return size <= smallWriteBytes
}
