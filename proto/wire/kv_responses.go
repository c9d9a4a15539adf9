package wire

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// HeaderOf returns the header of a response of etcd's API, and nil for any other message.
func HeaderOf(response any) *pb.ResponseHeader {
	if r, ok := response.(interface{ GetHeader() *pb.ResponseHeader }); ok {
		return r.GetHeader()
	}
	return nil
}
