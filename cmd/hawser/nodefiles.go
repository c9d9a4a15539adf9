package main

import (
	"path/filepath"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/cmd/pki"
)

// operatorDirectory is the directory of `hawser init` that a removal updates. Its zero value stands for none.
// It is not kept open, because a drain may take hours.
type operatorDirectory struct {
	path string
	// nodes are the names of its nodes, including those that were removed.
	nodes []string
}

// readOperatorDirectory returns no directory if the one at a path is not that of some members.
func readOperatorDirectory(path string, members []*pb.Member) (operatorDirectory, error) {
	d, err := pki.Open(path)
	if err != nil {
		return operatorDirectory{}, err
	}
	defer d.Close()
	if !d.NamesAny(members) {
		return operatorDirectory{}, nil
	}
	return operatorDirectory{path, d.NodeNames()}, nil
}

func (o operatorDirectory) knows(name string) bool { return slices.Contains(o.nodes, name) }

// update makes the directory name the members that remain, and retires the files of one that is gone unless they
// are to be kept. It says what to do next, and returns the files that it has written.
func (o operatorDirectory) update(a *app, gone *pb.Member, members []*pb.Member, keepFiles bool) (written []string, _ error) {
	if o.path == "" {
		return nil, nil
	}
	d, err := pki.Open(o.path)
	if err != nil {
		return nil, err
	}
	defer d.Close()
	defer a.writingFiles()()
	if err = d.SetMembers(members, clientURLs(members)); err == nil && !keepFiles {
		err = d.RetireNode(gone, members)
	}
	a.printWritten(d.Written)
	for _, note := range d.Notes {
		a.out.line("%s", printable(note))
	}
	if slices.ContainsFunc(d.Written, func(path string) bool { return filepath.Ext(path) == ".crl" }) {
		a.out.line("Copy the lists to the servers, and run `hawser cert check`.")
	}
	if slices.Contains(d.Written, pki.EnvFile) {
		a.out.line("Read %s into your shell again.", pki.EnvFile)
	}
	return d.Written, err
}
