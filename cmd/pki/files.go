package pki

import (
	"crypto"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// maxFileBytes is far above any file of the directory.
const maxFileBytes = 16 << 20

// files are the contents of files by name.
type files map[string][]byte

// exists is also true if the file cannot be examined, so that reading it reports why.
func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// writeFile replaces a file atomically and durably, and keeps its owner and mode. Of new files, only certificates and
// revocation lists are readable by others.
func writeFile(path string, content []byte) error {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	part, err := os.CreateTemp(filepath.Dir(path), ".part")
	if err != nil {
		return err
	}
	defer os.Remove(part.Name()) // It fails after the rename.
	if old, missing := os.Stat(path); missing == nil {
		if owner := old.Sys().(*syscall.Stat_t); os.Geteuid() == 0 {
			err = part.Chown(int(owner.Uid), int(owner.Gid))
		}
		err = errors.Join(err, part.Chmod(old.Mode()))
	} else if strings.HasSuffix(path, ".crt") || strings.HasSuffix(path, ".crl") {
		err = part.Chmod(0o644)
	}
	_, unwritten := part.Write(content)
	if err := errors.Join(err, unwritten, part.Sync(), part.Close()); err != nil {
		return err
	}
	return rename(part.Name(), path)
}

// createDirectory makes a private directory appear with all its files. It fails if one with files exists.
func createDirectory(path string, contents files) error {
	part, err := os.MkdirTemp(filepath.Dir(path), ".part")
	if err != nil {
		return err
	}
	defer os.RemoveAll(part)
	for name, content := range contents {
		if err := writeFile(filepath.Join(part, name), content); err != nil {
			return err
		}
	}
	return rename(part, path)
}

// rename is durable.
func rename(from, to string) error {
	dir, err := os.Open(filepath.Dir(to))
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return dir.Sync()
}

func encodeLists(lists []*x509.RevocationList) (text []byte) {
	for _, l := range lists {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: l.Raw})...)
	}
	return text
}

func encodeKey(key crypto.Signer) []byte {
	der, _ := x509.MarshalPKCS8PrivateKey(key) // It knows every key that x509 parses or signs with.
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
}
