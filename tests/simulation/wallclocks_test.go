package simulation

import (
	"slices"
	"testing"
	"time"

	"go.uber.org/zap"
	"golang.org/x/crypto/bcrypt"

	"github.com/hawser-kv/hawser/proxy/auth"
)

// Every wall clock keeps jumping, and the sequencer's node crashes twice.
func TestTokensLastTheirTTLWhateverTheWallClocksSay(t *testing.T) {
	const ttl = 20 * time.Second
	hash, err := bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	tokensOf := func(n *simNode) auth.Tokens {
		tokens, err := auth.NewTokens("simple", ttl, zap.NewNop())
		if err != nil {
			t.Fatal(err)
		}
		tokens.Share(func(string) ([]byte, uint64) { return hash, 1 }, n.front().Clocks())
		return tokens
	}
	for seed := range uint64(3) {
		w := quiet(t, Options{Seed: seed, Nodes: 3, Proxies: 1, Shards: 1, Registers: true, Drift: 10, ClockSteps: 2 * time.Second})
		w.pass(t, 5*time.Second)
		token, err := tokensOf(w.nodes[seed]).Assign("u", 1)
		if err != nil {
			t.Fatal(err)
		}
		expect := func(valid bool) {
			t.Helper()
			for _, n := range slices.Concat(w.nodes, w.proxies) {
				if _, ok := tokensOf(n).Identify(token, 1, false); ok != valid {
					t.Errorf("seed %d, at %v: server %d accepts the token: %v", seed, w.time.now, n.index, ok)
				}
			}
			if err := w.checkSteadyTime(); err != nil {
				t.Error(err)
			}
		}
		for range 2 {
			if err := w.sequencer().crashFor(time.Millisecond, time.Millisecond); err != nil {
				t.Fatal(err)
			}
			w.pass(t, 8*time.Second)
			expect(true)
		}
		w.pass(t, 6*time.Second)
		expect(false)
	}
}
