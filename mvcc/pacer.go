package mvcc

import "go.etcd.io/etcd/api/v3/mvccpb"

// Pacer makes a long read take turns with others. It may block the evaluation.
type Pacer interface {
	// Scanned is told of each row that is read, whether it is kept or not. Its error ends the read.
	Scanned(kv *mvccpb.KeyValue) error
	// Pause is called before the read waits for anything but the processor and the disk.
	Pause()
}

// pacerOf returns the Pacer of a Holder. Both may be nil.
func pacerOf(h Holder) Pacer {
	if h == nil {
		return nil
	}
	return h.Pacer()
}
