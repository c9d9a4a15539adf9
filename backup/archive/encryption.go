package archive

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode"

	"filippo.io/age"
)

// maxRecipients bounds the header that each file has twice.
const maxRecipients = 64

// ErrKey means that no given identity decrypts a backup.
var ErrKey = errors.New("the backup is encrypted")

// Recipients are age public keys. The zero value has none.
type Recipients struct {
	keys []age.Recipient
	// digest identifies the set of keys. It is nil if there are none.
	digest []byte
}

// Empty reports whether there are no recipients.
func (r Recipients) Empty() bool { return len(r.keys) == 0 }

// keysOf returns the words of a text that are separated by commas or blanks, without their quotes,
// and without comments from # to the end of a line.
func keysOf(text string) (keys []string) {
	for line := range strings.Lines(strings.ReplaceAll(text, "\r", "\n")) {
		line, _, _ = strings.Cut(line, "#")
		keys = append(keys, strings.FieldsFunc(line, func(c rune) bool { return strings.ContainsRune(`,"'`, c) || unicode.IsSpace(c) })...)
	}
	return keys
}

// ParseRecipients takes keys as keysOf does. Its errors do not quote the text, which may be a private key.
func ParseRecipients(text string) (r Recipients, _ error) {
	names := keysOf(text)
	for i, name := range names {
		names[i] = strings.ToLower(name)
	}
	slices.Sort(names)
	if names = slices.Compact(names); len(names) == 0 {
		return r, nil
	} else if len(names) > maxRecipients {
		return r, fmt.Errorf("a backup can have at most %d recipients", maxRecipients)
	}
	joined := strings.Join(names, "\n")
	keys, err := age.ParseRecipients(strings.NewReader(joined))
	if err != nil {
		return r, errors.New("a recipient must be an age public key, which starts with age1; 'age-keygen -y' prints that of an identity file")
	}
	if _, err := age.Encrypt(io.Discard, keys...); err != nil {
		return r, fmt.Errorf("the recipients cannot be used: %w", err)
	}
	digest := sha256.Sum256([]byte(joined))
	return Recipients{keys: keys, digest: digest[:]}, nil
}

// seal returns the SHA-256 of a secret, followed by the secret as an age file.
func (r Recipients) seal(secret []byte) ([]byte, error) {
	digest := sha256.Sum256(secret)
	sealed := bytes.NewBuffer(digest[:])
	w, err := age.Encrypt(sealed, r.keys...)
	if err != nil {
		return nil, err
	}
	_, err = w.Write(secret)
	err = errors.Join(err, w.Close())
	return sealed.Bytes(), err
}

// Identities are age private keys.
type Identities []age.Identity

// ParseIdentities takes the content of an identity file, as keysOf does. Its errors do not quote the text.
func ParseIdentities(text string) (Identities, error) {
	keys, err := age.ParseIdentities(strings.NewReader(strings.ToUpper(strings.Join(keysOf(text), "\n"))))
	if err != nil {
		return nil, errors.New("an identity file must hold age private keys, which start with AGE-SECRET-KEY-, as age-keygen writes them")
	}
	return keys, nil
}

// decrypt opens an age file that is part of f.
func (f *File) decrypt(in io.Reader) (io.Reader, error) {
	if len(f.location.Identities) == 0 {
		return nil, fmt.Errorf("%w: give an identity file with a private key for %s", ErrKey, f.name)
	}
	plain, err := age.Decrypt(in, f.location.Identities...)
	if noMatch := new(age.NoIdentityMatchError); errors.As(err, &noMatch) {
		return nil, fmt.Errorf("%w to other recipients: no given identity decrypts %s", ErrKey, f.name)
	} else if err != nil {
		return nil, f.undecryptable()
	}
	return decrypted{plain, f}, nil
}

func (f *File) undecryptable() error { return f.damaged("is altered: it cannot be decrypted") }

// decrypted reports a failure as corruption. File.read reports an error of the store in its place.
type decrypted struct {
	plain io.Reader
	file  *File
}

func (d decrypted) Read(b []byte) (int, error) {
	n, err := d.plain.Read(b)
	if err != nil && err != io.EOF {
		err = d.file.undecryptable()
	}
	return n, err
}

// unseal is the inverse of Recipients.seal.
func (f *File) unseal(sealed []byte) ([]byte, error) {
	plain, err := f.decrypt(bytes.NewReader(sealed[sha256.Size:]))
	if err != nil {
		return nil, err
	}
	return io.ReadAll(plain)
}

// changeSum stands in for a witness in an encrypted file. It is too short to confirm a guess of
// more than a few bits of the key and the value.
func changeSum(backup string, w Witness) []byte {
	sum := sha256.Sum256(appendNumbers(appendBytes([]byte(backup), w.Key), w.Revision, w.Version, int64(w.ValueCRC)))
	return sum[:2]
}
