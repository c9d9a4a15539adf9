package auth

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"sync"
	"time"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// maxEndedSessions is how many are told apart. One more ends all.
const maxEndedSessions = 10_000

// Sessions are the logins of the console. A session is a token encrypted with the cluster's secret, so it is good for
// the console alone, and can be ended by itself even if the token is a JWT.
//
// A server keeps the ended sessions in memory, and therefore accepts none from before its start. It is safe
// for concurrent use.
type Sessions struct {
	mu     sync.Mutex
	cipher cipher.AEAD
	// since is the earliest beginning that is accepted, in Unix nanoseconds.
	since int64
	ended map[string]bool
}

// Session is the content of one.
type Session struct {
	ID, Token string
	Began     int64
}

// NewSessions returns those of a server that starts now.
func NewSessions() *Sessions {
	s := &Sessions{since: time.Now().UnixNano(), ended: map[string]bool{}}
	s.UseSecret([]byte(rand.Text()))
	return s
}

// UseSecret replaces the cluster's secret. A change ends all sessions.
func (s *Sessions) UseSecret(secret []byte) {
	key := sha256.Sum256(append([]byte("hawser console "), secret...))
	block, _ := aes.NewCipher(key[:]) // Neither fails with such a key.
	aead, _ := cipher.NewGCMWithRandomNonce(block)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cipher = aead
}

// Begin returns the text of a new session for a token.
func (s *Sessions) Begin(token string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	content, _ := json.Marshal(Session{rand.Text(), token, max(time.Now().UnixNano(), s.since)}) // strings and numbers always marshal
	return base64.RawURLEncoding.EncodeToString(s.cipher.Seal(nil, nil, content, nil))
}

// Open returns the session of a text, unless there is none or it has ended.
func (s *Sessions) Open(text string) (session Session, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	content, err := base64.RawURLEncoding.DecodeString(text)
	if err == nil {
		content, err = s.cipher.Open(nil, nil, content, nil)
	}
	if err != nil || json.Unmarshal(content, &session) != nil || session.Began < s.since || s.ended[session.ID] {
		return Session{}, false
	}
	return session, true
}

// End ends a session on this server.
func (s *Sessions) End(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.ended) >= maxEndedSessions {
		s.since, s.ended = time.Now().UnixNano(), map[string]bool{}
	}
	s.ended[id] = true
}

// State returns what this server knows of a session.
func (s *Sessions) State(c *adminpb.SessionCheck) adminpb.SessionState {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.ended[c.Id]:
		return adminpb.SessionState_SESSION_STATE_ENDED
	case c.BeganUnixNs < s.since:
		return adminpb.SessionState_SESSION_STATE_TOO_OLD
	}
	return adminpb.SessionState_SESSION_STATE_OPEN
}
