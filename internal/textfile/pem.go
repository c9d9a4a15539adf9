package textfile

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// maxPEMBytes allows a list of 100,000 revoked certificates. Handshakes wait while a server parses a file.
const maxPEMBytes = 8 << 20

// Certificates returns the certificates of a PEM file, at least one. It skips a key beside them.
func Certificates(path string) ([]*x509.Certificate, error) {
	return parseBlocks(path, "CERTIFICATE", x509.ParseCertificate)
}

// RevocationLists returns the lists of a PEM file, at least one, or the list of a DER file.
func RevocationLists(path string) ([]*x509.RevocationList, error) {
	lists, err := parseBlocks(path, "X509 CRL", x509.ParseRevocationList)
	if err != nil && strings.Contains(err.Error(), "unsupported crl version") {
		err = fmt.Errorf("%s holds a revocation list of version 1; set crlnumber in OpenSSL's configuration, and generate it again", path)
	}
	return lists, err
}

// KeyPair returns a certificate chain with its private key. One file may hold both.
func KeyPair(certPath, keyPath string) (*tls.Certificate, error) {
	chain, key, err := KeyPairPEM(certPath, keyPath)
	if err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair(chain, key)
	if err != nil {
		return nil, fmt.Errorf("%s with %s: %w", certPath, keyPath, err)
	}
	return &pair, nil
}

// KeyPairPEM returns a certificate chain and a private key in plain PEM. It does not compare them.
func KeyPairPEM(certPath, keyPath string) (chain, key []byte, err error) {
	certificates, err := Certificates(certPath)
	if err != nil {
		return nil, nil, err
	}
	keys, err := readBlocks(keyPath, "PRIVATE KEY")
	if err != nil {
		return nil, nil, err
	}
	if keys[0].Type == "ENCRYPTED PRIVATE KEY" || keys[0].Headers["DEK-Info"] != "" {
		return nil, nil, fmt.Errorf("%s is protected by a passphrase; write a copy without one: openssl pkey -in %[1]s -out NEW", keyPath)
	}
	return EncodeCertificates(certificates), pem.EncodeToMemory(keys[0]), nil
}

// Blocks returns all blocks of a PEM file, at least one.
func Blocks(path string) ([]*pem.Block, error) { return readBlocks(path, "") }

// EncodeCertificates returns certificates in PEM.
func EncodeCertificates(certificates []*x509.Certificate) (text []byte) {
	for _, c := range certificates {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})...)
	}
	return text
}

// CertPool returns a pool of certificates.
func CertPool(certificates []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, c := range certificates {
		pool.AddCert(c)
	}
	return pool
}

func parseBlocks[T any](path, kind string, parse func(der []byte) (T, error)) (all []T, err error) {
	blocks, err := readBlocks(path, kind)
	for i, block := range blocks {
		one, err := parse(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("%s: %s %d: %w", path, blockName(kind), i+1, err)
		}
		all = append(all, one)
	}
	return all, err
}

// readBlocks returns the PEM blocks whose type ends with kind, at least one. Unlike pem.Decode, it
// refuses a damaged block, so a file that is cut short does not pass for a shorter one.
func readBlocks(path, kind string) ([]*pem.Block, error) {
	if strings.Contains(path, "-----BEGIN") {
		return nil, errors.New("must be the path of a file, not its content") // which may be a key
	}
	content, err := Read(path, maxPEMBytes)
	if err != nil {
		return nil, err
	}
	// Certificates, keys and lists in DER begin with the tag of a sequence and a long length.
	if isDER := len(content) > 1 && content[0] == 0x30 && content[1] > 0x80 && content[1] <= 0x84; isDER && kind == "X509 CRL" {
		return []*pem.Block{{Bytes: content}}, nil
	} else if isDER {
		return nil, fmt.Errorf("%s is in DER or PKCS #12; convert it to PEM", path)
	}
	text := []byte("\n")
	for line := range bytes.FieldsFuncSeq(content, func(r rune) bool { return r == '\n' || r == '\r' || r == '\ufeff' }) {
		text = append(append(text, bytes.TrimSpace(line)...), '\n')
	}
	// Joined files may lack the line break between them.
	text = bytes.ReplaceAll(text, []byte("----------"), []byte("-----\n-----"))
	var blocks []*pem.Block
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		blocks = append(blocks, block)
	}
	switch {
	case len(bytes.TrimSpace(text)) == 0:
		return nil, fmt.Errorf("%s is empty", path)
	case len(blocks) < max(bytes.Count(text, []byte("\n-----B")), bytes.Count(text, []byte("\n-----END "))):
		return nil, fmt.Errorf("%s has a PEM block that is incomplete or damaged", path)
	case len(blocks) == 0:
		return nil, fmt.Errorf("%s holds no %s in PEM", path, blockName(kind))
	}
	first := blocks[0].Type
	if blocks = slices.DeleteFunc(blocks, func(b *pem.Block) bool { return !strings.HasSuffix(b.Type, kind) }); len(blocks) == 0 {
		return nil, fmt.Errorf("%s holds a %s, but no %s", path, blockName(first), blockName(kind))
	}
	return blocks, nil
}

func blockName(kind string) string {
	if kind == "" {
		return "certificate or key"
	}
	if strings.HasSuffix(kind, "PRIVATE KEY") || kind == "EC PARAMETERS" {
		return "private key"
	}
	return strings.ToLower(strings.Replace(kind, "X509 CRL", "revocation list", 1))
}
