package auth

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"testing/synctest"

	"golang.org/x/crypto/bcrypt"

	"github.com/hawser-kv/hawser/tests/support/bubble"
)

func TestPasswordsAreHashedAndCompared(t *testing.T) {
	p, err := NewPasswords(bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	ctx := t.Context()
	for _, password := range []string{"secret", "", strings.Repeat("x", maxPasswordBytes)} {
		text, err := p.Hash(ctx, "u", password)
		if err != nil {
			t.Fatal(err)
		}
		hash, err := base64.StdEncoding.DecodeString(text)
		if err != nil || strings.Contains(text, "secret") {
			t.Fatalf("%q, %v", text, err)
		}
		if right, err := p.Compare(ctx, "u", true, hash, password); err != nil || !right {
			t.Errorf("%q: %v, %v", password, right, err)
		}
		if right, err := p.Compare(ctx, "u", true, hash, "y"+password); err != nil || right {
			t.Errorf("%q and one letter before: %v, %v", password, right, err)
		}
	}
	if _, err := p.Hash(ctx, "u", strings.Repeat("x", maxPasswordBytes+1)); !errors.Is(err, ErrPasswordTooLong) {
		t.Errorf("too long: %v", err)
	}
	// What stands there is no hash, and who does not exist has no password.
	for _, hash := range [][]byte{nil, []byte("x"), []byte("$2a$04$")} {
		if right, err := p.Compare(ctx, "u", true, hash, ""); err != nil || right {
			t.Errorf("hash %q: %v, %v", hash, right, err)
		}
	}
	if right, err := p.Compare(ctx, "nobody", false, nil, "nobody has this password"); err != nil || right {
		t.Errorf("nobody: %v, %v", right, err)
	}
	if s := statsOf(p); s.Checked != 10 || s.Wrong != 7 || s.Refused != 0 || s.Waiting != 0 {
		t.Errorf("%+v", s)
	}
	for _, cost := range []int{3 - 100, bcrypt.MaxCost + 1} {
		if _, err := NewPasswords(cost); cost > bcrypt.MaxCost && err == nil {
			t.Errorf("cost %d was taken", cost)
		}
	}
}

// One who waits for his turn waits behind others of his name, and for one of each
// other name: who tries passwords of one user keeps no other from his.
func TestTurnsGoRoundTheUsers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		turns := newTurns(1, 100, 50)
		var got []string
		wait := func(ctx context.Context, key, name string) {
			go func() {
				if err := turns.acquire(ctx, key); err != nil {
					got = append(got, name+": "+err.Error())
					return
				}
				got = append(got, name)
				turns.release()
			}()
			synctest.Wait()
		}
		if err := turns.acquire(t.Context(), "first"); err != nil {
			t.Fatal(err)
		}
		ctx, leave := context.WithCancel(t.Context())
		for i := range 3 {
			wait(t.Context(), "attacked", fmt.Sprintf("attacked%d", i))
		}
		wait(ctx, "gone", "gone")
		wait(t.Context(), "u", "u0")
		wait(t.Context(), "v", "v0")
		wait(t.Context(), "u", "u1")
		leave()
		synctest.Wait()
		if turns.waiting() != 6 {
			t.Errorf("%d wait", turns.waiting())
		}
		turns.release()
		synctest.Wait()
		const want = "[gone: context canceled attacked0 u0 v0 attacked1 u1 attacked2]"
		if fmt.Sprint(got) != want || turns.waiting() != 0 || turns.free != 1 || len(turns.lines) != 0 || len(turns.order) != 0 {
			t.Errorf("%v, want %s; %+v", got, want, turns)
		}
	})
}

// However many try passwords, they take a quarter of the cores, and one at least: the
// others are for everybody else.
func TestPasswordsTakeAQuarterOfTheCores(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for cores, slots := range map[int]int{1: 1, 2: 1, 4: 1, 8: 2} {
		runtime.GOMAXPROCS(cores)
		p, err := NewPasswords(bcrypt.MinCost)
		if err != nil {
			t.Fatal(err)
		}
		bubble.Test(t, func(t *testing.T) {
			for i := range slots {
				if err := p.turns.acquire(t.Context(), fmt.Sprint(i)); err != nil {
					t.Fatal(err)
				}
			}
			const tries = 100
			for i := range tries {
				go p.Compare(t.Context(), fmt.Sprint("user", i%7), i%2 == 0, nil, "wrong")
			}
			synctest.Wait()
			if s := statsOf(p); s.Waiting != tries || s.Checked != 0 {
				t.Errorf("%d cores: %+v", cores, s)
			}
			for range slots {
				p.turns.release()
			}
			synctest.Wait()
			if s := statsOf(p); s.Waiting != 0 || s.Wrong != tries {
				t.Errorf("%d cores, then: %+v", cores, s)
			}
		})
	}
}

func TestTooManyWaitForTheirPasswords(t *testing.T) {
	turns := newTurns(1, 3, 2)
	if err := turns.acquire(t.Context(), "a"); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // they wait no longer than it takes to see that
	for _, key := range []string{"a", "b"} {
		if err := turns.acquire(ctx, key); !errors.Is(err, context.Canceled) {
			t.Errorf("%s: %v", key, err)
		}
	}
	bubble.Test(t, func(t *testing.T) {
		turns := newTurns(0, 3, 2)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for _, key := range []string{"a", "a", "b", "c"} {
			go turns.acquire(ctx, key)
			synctest.Wait()
		}
		if turns.waiting() != 4 {
			t.Errorf("%d wait: the others have left c no place", turns.waiting())
		}
		for _, key := range []string{"a", "b", "c"} {
			if err := turns.acquire(ctx, key); !errors.Is(err, ErrTooManyWaiting) {
				t.Errorf("%s: %v", key, err)
			}
		}
		cancel()
		synctest.Wait()
		if turns.waiting() != 0 {
			t.Errorf("%d wait", turns.waiting())
		}
	})
}

type passwordStats struct {
	Checked, Wrong, Refused uint64
	Waiting                 int
}

func statsOf(p *Passwords) passwordStats {
	return passwordStats{p.right.Load() + p.wrong.Load(), p.wrong.Load(), p.turns.refused.Load(), p.turns.waiting()}
}
