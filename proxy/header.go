package proxy

import pb "go.etcd.io/etcd/api/v3/etcdserverpb"

// headerAt returns the header of a response, as FillHeader completes it.
func (c *Config) headerAt(revision int64) *pb.ResponseHeader {
	h := &pb.ResponseHeader{Revision: revision}
	c.FillHeader(h)
	return h
}

// FillHeader completes a response's header (etcd/X5, etcd/S12). One without a revision gets the newest that this node knows.
func (c *Config) FillHeader(h *pb.ResponseHeader) {
	c.SignHeader(h)
	if h.Revision == 0 {
		h.Revision = c.Router.LocalRevision()
	}
}

// SignHeader is FillHeader without the revision.
func (c *Config) SignHeader(h *pb.ResponseHeader) {
	h.ClusterId, h.MemberId, h.RaftTerm = c.ClusterID, c.MemberID, c.Meta.Term()
}
