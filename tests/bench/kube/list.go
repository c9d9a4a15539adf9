package kube

import (
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

const pageKeys = 500

// listPages lists a prefix in pages at one revision.
func listPages(ctx context.Context, kv pb.KVClient, prefix string) error {
	req := &pb.RangeRequest{Key: []byte(prefix), RangeEnd: end(prefix), Limit: pageKeys}
	for remaining := int64(0); ; {
		page, err := kv.Range(ctx, req)
		if err != nil {
			return err
		}
		if req.Revision == 0 {
			req.Revision, remaining = page.Header.Revision, page.Count
		}
		if page.More != (remaining > pageKeys) || int64(len(page.Kvs)) != min(remaining, pageKeys) {
			return fmt.Errorf("%w: a page of %s at revision %d has %d of %d remaining keys, and more=%t",
				errWrongResult, prefix, req.Revision, len(page.Kvs), remaining, page.More)
		}
		if !page.More {
			return nil
		}
		remaining -= pageKeys
		req.Key = append(page.Kvs[pageKeys-1].Key, 0)
	}
}

// count returns the number of keys with a prefix, and the current revision.
func count(ctx context.Context, kv pb.KVClient, prefix string) (keys, revision int64, err error) {
	resp, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte(prefix), RangeEnd: end(prefix), CountOnly: true})
	return resp.GetCount(), resp.GetHeader().GetRevision(), err
}
