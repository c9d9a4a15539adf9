// Package bulk runs `hawser import` and `hawser export` as a user does: against clusters that lose members, against
// etcd, as a tenant, and with millions of records.
package bulk
