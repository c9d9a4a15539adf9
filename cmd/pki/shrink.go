package pki

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/textfile"
)

// removedDir has the directories of removed nodes. No node can have its name.
const removedDir = ".removed"

// envEndpoints matches the endpoints in envScript.
var envEndpoints = regexp.MustCompile(`ETCDCTL_ENDPOINTS='([^']*)'`)

func (d *Directory) envPath() string { return filepath.Join(d.root, EnvFile) }

// peerURLOf returns the peer URL of a node, or "" for a proxy and for a node whose configuration cannot be read.
func (d *Directory) peerURLOf(server string) string {
	s, _ := readSettings(filepath.Join(d.root, server, ConfigFile))
	return s[peerURLKey].Value
}

// NamesAny reports whether the directory has an address of one of some members. Names prove nothing, because
// the nodes of a standby have the same.
func (d *Directory) NamesAny(members []*pb.Member) bool {
	if d.isFlat() {
		return false
	}
	var urls []string
	env, _ := textfile.Read(d.envPath(), maxFileBytes) // The nodes' files suffice.
	if m := envEndpoints.FindSubmatch(env); m != nil {
		urls = strings.Split(string(m[1]), ",")
	}
	for _, server := range d.servers {
		urls = append(urls, d.peerURLOf(server))
	}
	return slices.ContainsFunc(members, func(m *pb.Member) bool {
		return slices.ContainsFunc(slices.Concat(m.PeerURLs, m.ClientURLs), func(url string) bool { return slices.Contains(urls, url) })
	})
}

// NodeNames returns the names of the nodes and proxies that the directory has, or has had.
func (d *Directory) NodeNames() []string {
	names := slices.DeleteFunc(slices.Clone(d.servers), func(server string) bool { return d.peerURLOf(server) == "" && !d.isProxy(server) })
	removed, _ := os.ReadDir(filepath.Join(d.root, removedDir)) // It need not exist.
	for _, e := range removed {
		names = append(names, e.Name())
	}
	return names
}

// SetMembers gives the operator's shell some endpoints, and has nodes that are added later join some members. Those nodes never
// bootstrap a cluster, even at the address of a first one.
func (d *Directory) SetMembers(members []*pb.Member, endpoints []string) error {
	var changes []change
	env, _ := textfile.Read(d.envPath(), maxFileBytes) // A note says so.
	// Members choose their own URLs, and a shell reads this file.
	if list := strings.Join(endpoints, ","); envEndpoints.Match(env) && list != "" && !strings.Contains(list, "'") {
		changes = append(changes, change{d.envPath(), envEndpoints.ReplaceAllLiteral(env, fmt.Appendf(nil, "ETCDCTL_ENDPOINTS='%s'", list))})
	} else {
		d.note("%s is unchanged; set ETCDCTL_ENDPOINTS to %s yourself.", EnvFile, list)
	}
	var peerURLs []string
	for _, m := range members {
		peerURLs = append(peerURLs, m.PeerURLs...)
	}
	slices.Sort(peerURLs)
	path := filepath.Join(d.operator, settingsFile)
	if _, err := readSettings(path, "join"); err != nil {
		return err
	}
	text, err := withSettings(path, "join", strings.Join(peerURLs, ","), "initial-cluster-state", "existing")
	if err != nil {
		return err
	}
	return d.write(append(changes, change{path, text})...)
}

// RetireNode revokes the certificates of a member or a proxy that is gone, and moves its files to removedDir. It leaves those
// that one of the remaining members may use.
func (d *Directory) RetireNode(gone *pb.Member, remaining []*pb.Member) error {
	i := slices.IndexFunc(d.servers, func(server string) bool { return d.isFor(server, gone) })
	if i < 0 {
		return nil
	}
	server := d.servers[i]
	all, err := d.Certificates()
	if err != nil {
		return err
	}
	isOwn := func(c Certificate) bool { return filepath.Dir(c.path) == filepath.Join(d.root, server) }
	inUse := slices.ContainsFunc(remaining, func(m *pb.Member) bool { return m.Name == server || slices.Contains(m.PeerURLs, d.peerURLOf(server)) })
	var paths []string
	for _, c := range all {
		if !isOwn(c) {
			continue
		}
		inUse = inUse || slices.ContainsFunc(all, func(other Certificate) bool {
			return !isOwn(other) && !other.Missing && sameKey(c.Certificate, other.Certificate)
		})
		if c.Foreign() {
			d.note("%s is from another CA; revoke it there.", c.File)
		} else if !c.Revoked {
			paths = append(paths, c.path)
		}
	}
	if inUse {
		d.note("The files of %s stay, because another server may use them.", server)
		return nil
	}
	if len(paths) > 0 {
		if err := d.Revoke(paths, false); err != nil {
			return err
		}
	}
	return d.moveToRemoved(server)
}

// isFor reports whether a server's directory is that of a member, or of a proxy, which has no peer URLs. A member that has never
// started has no name.
func (d *Directory) isFor(server string, m *pb.Member) bool {
	if d.isProxy(server) {
		return server == m.Name && len(m.PeerURLs) == 0
	}
	url := d.peerURLOf(server)
	return url != "" && (server == m.Name || m.Name == "" && slices.Contains(m.PeerURLs, url))
}

// moveToRemoved keeps the files of an earlier node with that name too.
func (d *Directory) moveToRemoved(server string) error {
	target := filepath.Join(d.root, removedDir, server)
	for n := 2; exists(target); n++ {
		target = filepath.Join(d.root, removedDir, fmt.Sprint(server, ".", n))
	}
	if err := os.MkdirAll(filepath.Dir(target), 0o700); err != nil {
		return err
	}
	if err := rename(filepath.Join(d.root, server), target); err != nil {
		return err
	}
	d.Written = slices.DeleteFunc(d.Written, func(path string) bool { return filepath.Dir(path) == server })
	d.note("The files of %s are now in %s.", server, d.relative(target))
	return nil
}
