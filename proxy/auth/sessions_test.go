package auth

import (
	"fmt"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/support/bubble"
)

func TestSessionIsGoodUntilAServerMayHaveMissedItsEnd(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		start := func(secret string) *Sessions {
			<-time.After(time.Second)
			s := NewSessions()
			s.UseSecret([]byte(secret))
			return s
		}
		expect := func(what string, s *Sessions, text string, want bool) {
			t.Helper()
			if session, ok := s.Open(text); ok != want || ok && session.Token != "token" {
				t.Errorf("%s: %v, %t", what, session, ok)
			}
		}
		a, b, foreign := start("secret"), start("secret"), start("another")
		first, second := a.Begin("token"), a.Begin("token")
		expect("on another server", b, first, true)
		expect("in another cluster", foreign, first, false)
		expect("after a restart", start("secret"), first, false)
		for n := range len(first) {
			expect("a part", b, first[:n], false)
		}
		session, _ := b.Open(first)
		b.End(session.ID)
		expect("ended", b, first, false)
		expect("ended, and spelt differently", b, first+"\n", false)
		expect("another with the same token", b, second, true)
		for i := range maxEndedSessions {
			b.End(fmt.Sprint(i))
		}
		expect("ended long ago", b, first, false)
		expect("a new one", b, a.Begin("token"), true)
	})
}
