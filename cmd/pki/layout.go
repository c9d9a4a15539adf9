package pki

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/hawser-kv/hawser/internal/textfile"
)

// layout says where the files of a directory are. It needs neither the lock nor a key, so it also serves to look into
// another cluster's directory.
type layout struct {
	// root and operator are absolute, and the same in the flat directory of another tool.
	root, operator string
	// servers are the names of their subdirectories.
	servers []string
}

// locate returns the layout of a directory, or of the one that an operator's belongs to.
func locate(path string) (layout, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return layout{}, err
	}
	l := layout{root: path, operator: path}
	if inner := filepath.Join(path, operatorDir); exists(inner) {
		l.operator = inner
	} else if filepath.Base(path) == operatorDir {
		l.root = filepath.Dir(path)
	} else {
		return l, nil
	}
	entries, err := os.ReadDir(l.root)
	for _, e := range entries {
		if isRegular(filepath.Join(l.root, e.Name(), "peer.crt")) && e.Name() != operatorDir && e.Name()[0] != '.' {
			l.servers = append(l.servers, e.Name())
		}
	}
	return l, err
}

// locateAround returns the layout of the directory in which a file lies, or that of the whole above it.
func locateAround(file string) (layout, error) {
	file, err := filepath.Abs(resolve(file))
	if err != nil {
		return layout{}, err
	}
	dir := filepath.Dir(file)
	above := filepath.Dir(dir)
	isOfServer := exists(filepath.Join(above, operatorDir)) && exists(filepath.Join(dir, "peer.crt"))
	if isOfServer || filepath.Base(dir) == rotationDir {
		return locate(above)
	}
	return locate(dir)
}

func (l layout) isFlat() bool { return l.root == l.operator }

func (l layout) relative(path string) string {
	return strings.TrimPrefix(path, l.root+string(filepath.Separator))
}

// filesWhere returns the paths of some of the operator's files, and then of the servers'.
func (l layout) filesWhere(wanted func(path string) bool) (paths []string, _ error) {
	dirs := []string{l.operator}
	for _, server := range l.servers {
		dirs = append(dirs, filepath.Join(l.root, server))
	}
	for _, dir := range dirs {
		entries, err := os.ReadDir(dir)
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			path := filepath.Join(dir, e.Name())
			if e.Name()[0] != '.' && !e.IsDir() && wanted(path) {
				paths = append(paths, path)
			}
		}
	}
	return paths, nil
}

// isCertificateFile excludes keys, requests and lists. A key's file stays one if it has a copy of its certificate.
func isCertificateFile(path string) bool {
	base, isKey := strings.CutSuffix(path, "-key.pem")
	if isKey && firstExisting(base+".crt", base+".pem") != "" {
		return false
	}
	if filepath.Ext(path) != ".pem" {
		return filepath.Ext(path) == ".crt"
	}
	text, err := textfile.Read(path, maxFileBytes)
	return err != nil || bytes.Contains(text, []byte("CERTIFICATE-----"))
}

// isListFile knows the names that Hawser, OpenSSL and easy-rsa give to revocation lists.
func isListFile(path string) bool {
	return strings.HasSuffix(path, ".crl") || strings.HasSuffix(path, "crl.pem")
}

// nameOf returns the server that a file belongs to, or else the file's name without its extension.
func (l layout) nameOf(path string) string {
	dir := filepath.Dir(path)
	if filepath.Dir(dir) == l.root && dir != l.operator && !l.isFlat() {
		return filepath.Base(dir)
	}
	return strings.TrimSuffix(filepath.Base(path), filepath.Ext(path))
}

// isServers reports whether a file is in the directory of a server.
func (l layout) isServers(path string) bool {
	return slices.ContainsFunc(l.servers, func(server string) bool { return filepath.Join(l.root, server) == filepath.Dir(path) })
}
