package proxy

import pb "go.etcd.io/etcd/api/v3/etcdserverpb"

// headerAt returns the header of a response, as fillHeader completes it.
func (c *Config) headerAt(revision int64) *pb.ResponseHeader {
	h := &pb.ResponseHeader{Revision: revision}
	c.fillHeader(h)
	return h
}

// fillHeader completes a response's header (etcd/X5, etcd/S12). One without a revision gets the newest that this node knows.
func (c *Config) fillHeader(h *pb.ResponseHeader) {
	c.signHeader(h)
	if h.Revision == 0 {
		h.Revision = c.Router.LocalRevision()
	}
}

// signHeader is fillHeader without the revision.
func (c *Config) signHeader(h *pb.ResponseHeader) {
	h.ClusterId, h.MemberId, h.RaftTerm = c.ClusterID, c.MemberID, c.Meta.Term()
}
