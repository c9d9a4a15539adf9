package auth

import (
	"bytes"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/internal/clock"
)

// simple are tokens that this process keeps. A token ends when it was not used for the
// TTL, when its user gets another password or is deleted, and when authentication is
// turned off.
//
// Another node's token is taken, and kept from then on, if that node signed it with the
// cluster's secret and the hash of the user's password, within the TTL: clients send each
// request to another node.
type simple struct {
	ttl    time.Duration
	clocks Clocks
	users  Users
	ended  ended
	secret atomic.Pointer[secret]
	// tokens has a *simpleToken for the text of each. Every request looks one up.
	tokens sync.Map
	// swept is when those that are over were last removed, or nil.
	swept atomic.Pointer[time.Time]
}

// ended are the auth revisions at which tokens were voided. Older ones that are not kept
// are not good.
type ended struct {
	sync.Mutex
	all   uint64
	users map[string]uint64
}

// maxEnded is how many users are told apart.
const maxEnded = 10_000

func (e *ended) add(user string, all bool, revision uint64) {
	e.Lock()
	defer e.Unlock()
	if all || len(e.users) >= maxEnded {
		e.all, e.users = revision, map[string]uint64{}
		return
	}
	e.users[user] = revision
}

func (e *ended) has(c claim) bool {
	e.Lock()
	defer e.Unlock()
	return c.revision < max(e.all, e.users[c.user])
}

type simpleToken struct {
	user string
	// hash is that of the password which it was given for.
	hash []byte
	// secret is the one that signed it.
	secret     *secret
	issuedHere bool
	// kept is when this server first saw it, and used the nanoseconds from then to its last use.
	kept time.Time
	used atomic.Int64
}

// idle returns the time since the last use, on the monotonic clock.
func (t *simpleToken) idle(now time.Time) time.Duration {
	return now.Sub(t.kept) - time.Duration(t.used.Load())
}

func newSimple(ttl time.Duration) *simple {
	s := &simple{ttl: ttl, ended: ended{users: map[string]uint64{}}}
	s.secret.Store(&secret{})
	return s
}

const (
	letters      = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
	simpleLength = 24
)

// claim is what a token says beside its signature. Its text is RANDOM_ORIGIN_ELAPSED.DATE.REVISION.USER.
type claim struct {
	issued   clock.Stamp
	revision uint64
	user     string
}

func newClaim(c claim) string {
	return fmt.Sprintf("%s_%d_%d.%d.%d.%s", rand.Text(), c.issued.Origin, c.issued.Elapsed,
		c.issued.Date.Unix(), c.revision, base64.RawURLEncoding.EncodeToString([]byte(c.user)))
}

func parseClaim(text string) (c claim, ok bool) {
	parts := strings.Split(text, ".")
	if len(parts) != 4 {
		return c, false
	}
	issued, err1 := strconv.ParseInt(parts[1], 10, 64)
	revision, err2 := strconv.ParseUint(parts[2], 10, 64)
	user, err3 := base64.RawURLEncoding.DecodeString(parts[3])
	stamp := clock.Stamp{Date: time.Unix(issued, 0)}
	_, steady, _ := strings.Cut(parts[0], "_")
	_, err4 := fmt.Sscanf(steady, "%d_%d", &stamp.Origin, &stamp.Elapsed)
	return claim{stamp, revision, string(user)}, errors.Join(err1, err2, err3, err4) == nil
}

// sign returns letters that only who has the key can know.
func sign(key []byte, claim string) string {
	h := hmac.New(sha256.New, key)
	h.Write([]byte("hawser token " + claim))
	signature := h.Sum(nil)[:simpleLength]
	for i, b := range signature {
		signature[i] = letters[int(b)%len(letters)]
	}
	return string(signature)
}

// Share lets other nodes' tokens be known.
func (s *simple) Share(users Users, clocks Clocks) { s.users, s.clocks = users, clocks }

// key returns what the tokens of a user are signed with, nil if there is nothing.
func (s *simple) key(user string, secret *secret) []byte { return secret.signingKey(s.hash(user)) }

func (s *simple) hash(user string) []byte {
	hash, _ := s.users(user)
	return hash
}

// stamp converts a reading of the server's own clock to the cluster's times.
func (s *simple) stamp(now time.Time) clock.Stamp {
	origin, elapsed := s.clocks.Steady(now)
	return clock.Stamp{Date: s.clocks.Date(now), Origin: origin, Elapsed: elapsed}
}

// Assign makes a token: a signature, a dot, and a claim.
func (s *simple) Assign(user string, revision uint64) (string, error) {
	secret := s.secret.Load()
	key := s.key(user, secret)
	if len(key) == 0 {
		key = []byte(rand.Text()) // good on this node alone
	}
	now := s.clocks.Now()
	claim := newClaim(claim{s.stamp(now), revision, user})
	token := sign(key, claim) + "." + claim
	s.keep(token, &simpleToken{user: user, hash: s.hash(user), secret: secret, issuedHere: true}, now)
	return token, nil
}

// keep remembers a token, and now and then forgets those that are over.
func (s *simple) keep(token string, t *simpleToken, now time.Time) {
	t.kept = now
	s.tokens.Store(token, t)
	if last := s.swept.Load(); (last == nil || now.Sub(*last) > s.ttl/16) && s.swept.CompareAndSwap(last, &now) {
		s.forget(func(t *simpleToken) bool { return t.idle(now) > s.ttl })
	}
}

// forget removes the tokens that match.
func (s *simple) forget(match func(*simpleToken) bool) {
	for token, t := range s.tokens.Range {
		if match(t.(*simpleToken)) {
			s.tokens.Delete(token)
		}
	}
}

// ClaimedRevision returns the auth revision that a simple token names, unverified, or 0 for other text.
func ClaimedRevision(token string) uint64 {
	_, text, _ := strings.Cut(token, ".")
	if c, ok := parseClaim(text); ok {
		return c.revision
	}
	return 0
}

// recognize is Identify for a token that another node gave, which it keeps.
func (s *simple) recognize(token string, revision uint64) (Identity, bool) {
	signature, text, _ := strings.Cut(token, ".")
	c, ok := parseClaim(text)
	if !ok {
		return Identity{}, false
	}
	now := s.clocks.Now()
	secret := s.secret.Load()
	key := s.key(c.user, secret)
	if len(key) == 0 || !c.issued.Within(s.ttl, s.stamp(now)) || s.ended.has(c) || !hmac.Equal([]byte(sign(key, text)), []byte(signature)) {
		return Identity{}, false
	}
	s.keep(token, &simpleToken{user: c.user, hash: s.hash(c.user), secret: secret}, now)
	// If it was voided before it was there, End has not found it.
	if s.ended.has(c) || !bytes.Equal(key, s.key(c.user, secret)) {
		s.EndToken(token)
		return Identity{}, false
	}
	return Identity{User: c.user, Revision: revision}, true
}

// Identify says whose the token is; it is of the current revision always, and lives
// on for the TTL.
func (s *simple) Identify(token string, revision uint64, onStream bool) (Identity, bool) {
	kept, ok := s.tokens.Load(token)
	if !ok {
		return s.recognize(token, revision)
	}
	t, now := kept.(*simpleToken), s.clocks.Now()
	if t.idle(now) > s.ttl || !onStream && s.retired(t) {
		return Identity{}, false
	}
	// End follows the new password by a moment, and a watcher that began in between would outlive it.
	if onStream && !bytes.Equal(t.hash, s.hash(t.user)) {
		return Identity{}, false
	}
	// A token that many connections share is not written by each request.
	if t.idle(now) > s.ttl/64 {
		t.used.Store(int64(now.Sub(t.kept)))
	}
	return Identity{User: t.user, Revision: revision}, true
}

// End voids tokens.
func (s *simple) End(user string, all bool) {
	_, revision := s.users(user)
	s.ended.add(user, all, revision)
	s.forget(func(t *simpleToken) bool { return all || t.user == user })
}

// EndToken voids one token.
func (s *simple) EndToken(token string) { s.tokens.Delete(token) }

// Len counts what is kept, what is over and not removed yet included.
func (s *simple) Len() (n int) {
	for range s.tokens.Range {
		n++
	}
	return n
}
