package pki

import (
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"filippo.io/age"
	"go.yaml.in/yaml/v3"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/textfile"
)

// Files of a node, of a standalone proxy, and of the operator.
const (
	ConfigFile      = "hawser.yaml"
	ProxyConfigFile = "proxy.yaml"
	EnvFile         = operatorDir + "/env"
	IdentityFile    = operatorDir + "/backup-identity.txt"
	settingsFile    = "settings.yaml"
)

// peerURLKey is the setting that identifies a node.
const peerURLKey = "initial-advertise-peer-urls"

// Node is the name and address of a member or a standalone proxy.
type Node struct {
	Name string
	// Hosts are all named by its certificates. It listens and is reached at the first.
	Hosts []string
	// Labels are added to those of its settings. Each is written as KEY=VALUE.
	Labels []string
	// port is that for clients. The next two are for peers and for metrics.
	port int
}

// ParseNode reads NAME=HOST[:PORT][,HOST...].
func ParseNode(text string) (Node, error) {
	name, address, ok := strings.Cut(text, "=")
	if !ok || strings.ContainsAny(address, "/=") {
		return Node{}, fmt.Errorf("%.80q is not of the form NAME=HOST[:PORT], such as n1=10.0.0.1; give each node as an argument of its own", text)
	}
	n := Node{Name: name, Hosts: strings.Split(address, ","), port: 2379}
	if host, port, err := net.SplitHostPort(n.Hosts[0]); err == nil {
		if n.port, err = strconv.Atoi(port); err != nil || n.port < 1 || n.port > 65533 {
			return n, fmt.Errorf("%.80q: the port must be from 1 to 65533, because a node uses the next two as well", text)
		}
		n.Hosts[0] = host
	}
	hosts, err := parseHosts(n.Hosts)
	if err != nil {
		return n, err
	}
	n.Hosts = hosts
	if strings.HasPrefix(hosts[0], "*") {
		return n, fmt.Errorf("%.80q: others reach a node at its first host, so a wildcard must come after it", text)
	}
	return n, nil
}

// IsLocal reports whether only this machine reaches the node.
func (n Node) IsLocal() bool {
	return n.Hosts[0] == "localhost" || net.ParseIP(n.Hosts[0]).IsLoopback()
}

func (n Node) address(host string, offset int) string {
	return net.JoinHostPort(host, strconv.Itoa(n.port+offset))
}

func (n Node) url(port int) string { return "https://" + n.address(n.Hosts[0], port) }

// settings are the keys of a configuration file. They keep their YAML, so that no value changes on its way.
type settings map[string]yaml.Node

var plainValue = regexp.MustCompile(`^(true|false|[0-9]+)$`)

func settingsOf(values map[string]string) settings {
	s := settings{}
	for key, value := range values {
		node := yaml.Node{Kind: yaml.ScalarNode, Value: value}
		if !plainValue.MatchString(value) {
			node.Tag = "!!str"
		}
		s[key] = node
	}
	return s
}

// addLabels extends the setting label, which may be a list or a text with commas.
func (s settings) addLabels(labels []string) {
	if len(labels) == 0 {
		return
	}
	list := yaml.Node{Kind: yaml.SequenceNode, Content: slices.Clone(s["label"].Content)}
	for _, label := range append([]string{s["label"].Value}, labels...) {
		if label != "" {
			list.Content = append(list.Content, &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: label})
		}
	}
	s["label"] = list
}

func readSettings(path string, required ...string) (s settings, _ error) {
	text, err := textfile.Read(path, maxFileBytes)
	if err != nil {
		return nil, err
	}
	if err := yaml.Unmarshal(text, &s); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	for _, key := range required {
		if s[key].Value == "" {
			return nil, fmt.Errorf("%s lacks the line `%s: VALUE`", path, key)
		}
	}
	return s, nil
}

func (s settings) encode(comment string) ([]byte, error) {
	text, err := yaml.Marshal(s)
	return append([]byte("# "+comment+"\n"), text...), err
}

// Plan is what Init is asked for.
type Plan struct {
	Nodes, Proxies []Node
	// Settings override those of the configuration files, and an empty value removes one. The first ones stay for later nodes.
	Settings map[string]string
	CAs      CAs
	Validity time.Duration
}

// PlanError is a mistake in what was asked for, such as a name or a setting.
type PlanError struct{ error }

// Outcome is what Init has done.
type Outcome struct {
	// IsNew means that the operator's files were missing.
	IsNew bool
	// Added are the nodes that were missing. Changed existed, and have a new configuration file.
	Added, Changed []Node
	// AddedProxies are the standalone proxies that were missing.
	AddedProxies []Node
	// Written and Notes are as in Directory.
	Written, Notes []string
}

// Init creates the directory of a cluster, or adds nodes and proxies to one. It writes nothing until it has made and checked all files.
func Init(path string, plan Plan) (Outcome, error) {
	root, err := filepath.Abs(path)
	if err != nil {
		return Outcome{}, err
	}
	d := &Directory{layout: layout{root: root, operator: filepath.Join(root, operatorDir)}, record: record{}}
	done := Outcome{IsNew: !exists(d.operator)}
	if done.IsNew && len(plan.Nodes) == 0 {
		return Outcome{}, PlanError{fmt.Errorf("%s is no directory of a cluster yet, so name its nodes too", path)}
	}
	var shared settings
	var operator files
	if done.IsNew {
		shared, operator, err = d.found(plan)
	} else if plan.CAs.Files != [2]CAFiles{} {
		err = fmt.Errorf("%s has its CAs already; `hawser cert rotate` replaces them", path)
	} else if d, err = Open(path); err == nil {
		defer d.Close()
		shared, err = readSettings(filepath.Join(d.operator, settingsFile), "initial-cluster-token", "join")
	}
	if err != nil {
		return Outcome{}, err
	}
	added, peerURLs, err := d.missing(plan.Nodes)
	if err != nil {
		return Outcome{}, err
	}
	if done.AddedProxies, err = d.missingProxies(plan.Proxies, added); err != nil {
		return Outcome{}, err
	}
	var grown []change
	if !done.IsNew {
		if grown, done.Changed, err = d.growFromOne(shared, peerURLs); err != nil {
			return Outcome{}, err
		}
	}
	made := make([]files, len(added))
	for i, n := range added {
		if made[i], err = d.serverFiles(n.Name, n.Hosts, plan.Validity); err != nil {
			return Outcome{}, err
		}
		if made[i][ConfigFile], err = n.configuration(shared, plan.Settings, peerURLs); err != nil {
			return Outcome{}, PlanError{err}
		}
	}
	for _, n := range done.AddedProxies {
		own, err := d.serverFiles(n.Name, n.Hosts, plan.Validity)
		if err != nil {
			return Outcome{}, err
		}
		if own[ProxyConfigFile], err = n.proxyConfiguration(shared, plan, peerURLs); err != nil {
			return Outcome{}, PlanError{err}
		}
		made = append(made, own)
	}
	if done.IsNew {
		if err := os.MkdirAll(root, 0o700); err != nil {
			return Outcome{}, err
		}
		if err := d.create(operatorDir, operator); err != nil {
			return Outcome{}, err
		}
	}
	if err := d.write(grown...); err != nil {
		return Outcome{}, err
	}
	if err := d.publishIfBehind(); err != nil {
		return Outcome{}, err
	}
	done.Written = d.Written
	for i, n := range slices.Concat(added, done.AddedProxies) {
		if err := d.create(n.Name, made[i]); err != nil {
			return Outcome{}, err
		}
	}
	done.Added = added
	done.Notes = d.Notes
	for _, n := range plan.Nodes {
		if len(n.Labels) > 0 && !slices.ContainsFunc(added, func(other Node) bool { return other.Name == n.Name }) {
			done.Notes = append(done.Notes, fmt.Sprintf("%s exists and keeps its labels; `hawser node label` changes them.", n.Name))
		}
	}
	return done, nil
}

// envScript takes the endpoints. It finds its own directory in bash and zsh, and otherwise takes the working directory.
const envScript = `# Read this file into your shell with "." to point hawser and etcdctl at the cluster, as root.
HAWSER_DIR=$(CDPATH= cd -- "$(dirname -- "${BASH_SOURCE:-${ZSH_VERSION:+$0}}")" && pwd)
export HAWSER_DIR ETCDCTL_ENDPOINTS='%s'
export ETCDCTL_CACERT="$HAWSER_DIR/ca.crt" ETCDCTL_CERT="$HAWSER_DIR/root.crt" ETCDCTL_KEY="$HAWSER_DIR/root.key"
`

// found gives a new directory its authorities, and returns the settings of all nodes and the operator's files.
func (d *Directory) found(plan Plan) (settings, files, error) {
	entries, _ := os.ReadDir(d.root) // It need not exist.
	for _, e := range entries {
		if _, err := os.Stat(filepath.Join(d.root, e.Name(), ConfigFile)); err == nil || e.Name() == settingsFile {
			return nil, nil, fmt.Errorf("%s has files of a cluster, but no directory %q; name the directory that has it, or an empty one", d.root, operatorDir)
		}
	}
	made, err := d.foundAuthorities(plan)
	if err != nil {
		return nil, nil, err
	}
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		return nil, nil, err
	}
	made[filepath.Base(IdentityFile)] = fmt.Appendf(nil, "# Without this key, the backups are lost.\n# public key: %s\n%s\n", identity.Recipient(), identity)

	var urls [2][]string
	for _, n := range plan.Nodes {
		urls[client], urls[peer] = append(urls[client], n.url(client)), append(urls[peer], n.url(peer))
	}
	made[filepath.Base(EnvFile)] = fmt.Appendf(nil, envScript, strings.Join(urls[client], ","))
	values := map[string]string{
		"join": strings.Join(urls[peer], ","), "accept-joins": "true", "initial-cluster-token": rand.Text(), "replicas": "3", "auto-compaction-retention": "1h",
		"initial-root-password": rand.Text(), "initial-backup-recipients": identity.Recipient().String(),
	}
	if len(plan.Nodes) < 3 {
		delete(values, "replicas")
	}
	maps.Copy(values, plan.Settings)
	shared := settingsOf(values)
	made[settingsFile], err = shared.encode("`hawser init` gives these settings to each node that it adds. join names the first nodes.")
	return shared, made, err
}

// foundAuthorities gives a new directory its CAs with all that they have revoked, and returns their files and root's.
func (d *Directory) foundAuthorities(plan Plan) (files, error) {
	var risks []risk.Risk
	for i, p := range ports {
		s, ofSharing, err := d.takeCA(plan.CAs, i)
		if err != nil {
			return nil, err
		}
		risks = append(risks, ofSharing...)
		a := d.newAuthority(p)
		a.trusted = []*x509.Certificate{s.certificate()}
		a.signers = []*signer{s}
		d.authorities = append(d.authorities, a)
	}
	if err := checkSeparate(d.authorities[client].signers, d.authorities[peer].signers); err != nil {
		return nil, err
	}
	if err := risk.Check(risks...); err != nil {
		return nil, err
	}
	d.absorbCopies()
	made, err := d.issue(d.authorities[client], filepath.Join(d.operator, "root"), clientLike("root"), plan.Validity)
	if err != nil {
		return nil, err
	}
	for _, a := range d.authorities {
		if err := a.mergeLists(); err != nil {
			return nil, err
		}
		made[a.prefix+"ca.key"] = a.signers[0].encode()
		made[a.prefix+"ca.crt"] = textfile.EncodeCertificates(d.bundleOf(a))
		made[a.prefix+"ca.crl"] = encodeLists(a.lists)
	}
	if len(d.sharerPaths) > 0 {
		made[sharersFile] = d.encodeSharers()
	}
	return made, nil
}

// missing returns the nodes that have no directory yet, and the peer URLs of all others too. It refuses a second use of a
// name or a port.
func (d *Directory) missing(nodes []Node) (added []Node, peerURLs []string, _ error) {
	urlOf := map[string]string{}
	for _, server := range d.servers {
		if path := filepath.Join(d.root, server, ConfigFile); exists(path) {
			s, err := readSettings(path, peerURLKey)
			if err != nil {
				return nil, nil, err
			}
			urlOf[server] = s[peerURLKey].Value
		}
	}
	for i, n := range nodes {
		if slices.ContainsFunc(nodes[:i], func(other Node) bool { return strings.EqualFold(other.Name, n.Name) }) {
			return nil, nil, PlanError{fmt.Errorf("the name %q is given twice", n.Name)}
		} else if n.Name == "root" {
			return nil, nil, PlanError{errors.New(`"root" is the operator's certificate; give the node another name`)}
		} else if url, known := urlOf[n.Name]; url == n.url(peer) {
			continue
		} else if known {
			return nil, nil, fmt.Errorf("%s exists with the peer URL %s, and is never overwritten; choose another name, or move its directory away", n.Name, url)
		}
		for other, url := range urlOf {
			if err := n.checkPorts(other, url, peer); err != nil {
				return nil, nil, err
			}
		}
		added, urlOf[n.Name] = append(added, n), n.url(peer)
	}
	return added, slices.Sorted(maps.Values(urlOf)), nil
}

// checkPorts refuses a server whose three ports overlap those of another, of which it has the URL at an offset.
func (n Node) checkPorts(other, url string, port int) error {
	for offset := port - 2; offset <= port+2; offset++ {
		if url == n.url(offset) {
			return PlanError{fmt.Errorf("%s and %s would share a port; a node uses its port and the next two", other, n.Name)}
		}
	}
	return nil
}

// here begins a path in the directory of a configuration file.
const here = config.FileDirectory + "/"

// serverSettings returns the addresses, TLS files and directories of a node, whose service has a name.
func (n Node) serverSettings(service string) map[string]string {
	listen := n.Hosts[0]
	if net.ParseIP(listen) == nil && !n.IsLocal() {
		listen = "0.0.0.0"
	}
	own := map[string]string{
		"name": n.Name, "data-dir": "/var/lib/" + service, "audit-log-path": "/var/log/" + service + "/audit.log",
		"listen-client-urls": "https://" + n.address(listen, client), "advertise-client-urls": n.url(client),
		"listen-peer-urls": "https://" + n.address(listen, peer), peerURLKey: n.url(peer),
		"listen-metrics-urls": "http://" + n.address(listen, peer+1),
	}
	if n.IsLocal() { // Such nodes share a machine, and are no services.
		own["data-dir"], own["audit-log-path"] = here+"data", here+"audit.log"
	}
	for _, p := range ports {
		own[p.prefix+"cert-file"], own[p.prefix+"key-file"] = here+p.certificate+".crt", here+p.certificate+".key"
		own[p.prefix+"trusted-ca-file"], own[p.name+"-crl-file"] = here+p.prefix+"ca.crt", here+p.prefix+"ca.crl"
		own[p.prefix+"client-cert-auth"] = "true"
	}
	return own
}

// dropEmpty removes the settings that are to be left out.
func (s settings) dropEmpty() {
	maps.DeleteFunc(s, func(_ string, v yaml.Node) bool { return v.Kind == yaml.ScalarNode && v.Value == "" })
}

// configuration returns a node's checked configuration file.
func (n Node) configuration(shared settings, overrides map[string]string, peerURLs []string) ([]byte, error) {
	s := settingsOf(n.serverSettings("hawser"))
	maps.Copy(s, shared)
	switch founders := strings.Split(shared["join"].Value, ","); {
	case !slices.Contains(founders, n.url(peer)):
		all := slices.Compact(slices.Sorted(slices.Values(slices.Concat(founders, peerURLs))))
		maps.Copy(s, settingsOf(map[string]string{"join": strings.Join(all, ","), "initial-cluster-state": "existing"}))
	case len(founders) == 1:
		delete(s, "join") // A single node has nobody to ask.
	}
	maps.Copy(s, settingsOf(overrides))
	s.addLabels(n.Labels)
	s.dropEmpty()
	if s["name"].Value != n.Name {
		return nil, errors.New("the setting name belongs to each node, and cannot be set")
	}
	text, err := s.encode("The keys are the flags of `hawser --help-all`. This file holds root's first password.")
	if err == nil {
		err = config.CheckFile(filepath.Join(n.Name, ConfigFile), text)
	}
	return text, err
}
