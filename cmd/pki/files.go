package pki

import (
	"crypto"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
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

func isRegular(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}

// resolve follows the symbolic links of a file that exists.
func resolve(path string) string {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		return target
	}
	return path
}

// change is the next content of a file.
type change struct {
	path    string
	content []byte
}

// writeFiles replaces each file atomically and durably, in order, and returns how many it has replaced. It prepares all
// before it replaces the first, so a full disk or a lack of permission changes nothing.
func writeFiles(changes ...change) (replaced int, _ error) {
	parts := make([]string, len(changes))
	for i, c := range changes {
		path := resolve(c.path)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			return 0, err
		}
		part, err := os.CreateTemp(filepath.Dir(path), ".part")
		if err != nil {
			return 0, err
		}
		parts[i] = part.Name()
		defer os.Remove(part.Name()) // It fails after the rename.
		_, err = part.Write(c.content)
		if err := errors.Join(err, copyAccess(part, path), part.Sync(), part.Close()); err != nil {
			return 0, err
		}
	}
	for i, c := range changes {
		if err := rename(parts[i], resolve(c.path)); err != nil {
			return i, err
		}
	}
	return len(changes), nil
}

// copyAccess gives a file the owner, group, mode and ACL of the one that it will replace, and fails if a reader would lose
// its access. Of new files, only certificates and revocation lists are readable by others.
func copyAccess(part *os.File, path string) error {
	old, err := os.Stat(path)
	if err != nil && (strings.HasSuffix(path, ".crt") || strings.HasSuffix(path, ".crl")) {
		return part.Chmod(0o644)
	}
	if err != nil {
		return nil
	}
	owner := old.Sys().(*syscall.Stat_t)
	isPublic := old.Mode()&0o004 != 0
	err = part.Chown(-1, int(owner.Gid))
	if err != nil && !isPublic && old.Mode()&0o040 != 0 {
		return fmt.Errorf("%s would lose its group %d, which reads it; run this as root, or as a member of that group", path, owner.Gid)
	}
	err = part.Chown(int(owner.Uid), -1)
	if err != nil && !isPublic && owner.Uid != 0 {
		return fmt.Errorf("%s would lose its owner %d; run this as that user, or as root", path, owner.Uid)
	}
	if err := part.Chmod(old.Mode()); err != nil {
		return err
	}
	const aclAttribute = "system.posix_acl_access"
	acl := make([]byte, 64<<10)
	size, err := unix.Getxattr(path, aclAttribute, acl)
	if err != nil {
		return nil // It has none.
	}
	return unix.Setxattr(part.Name(), aclAttribute, acl[:size], 0)
}

// createDirectory makes a private directory appear with all its files. It fails if one with files exists.
func createDirectory(path string, contents files) error {
	part, err := os.MkdirTemp(filepath.Dir(path), ".part")
	if err != nil {
		return err
	}
	defer os.RemoveAll(part)
	for name, content := range contents {
		if _, err := writeFiles(change{filepath.Join(part, name), content}); err != nil {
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
