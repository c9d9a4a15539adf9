package auth

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"runtime"
	"sync/atomic"

	"golang.org/x/crypto/bcrypt"

	"github.com/hawser-kv/hawser/internal/logging"
)

// Passwords hashes and compares passwords. Hashing is meant to be slow, and it is done
// here alone: on a quarter of the cores, one at least, whoever asks and however often,
// and by turns for the users that it is for. So others lose no more than these cores to
// who tries passwords, and who has the right one waits for one turn of each user that
// is tried.
type Passwords struct {
	cost  int
	turns *turns
	// nobody is a hash of no password at all: names that do not exist take as long as
	// those that do.
	nobody []byte

	right, wrong atomic.Uint64
}

// ErrTooManyWaiting is returned when so many wait for a hash that one more is refused.
var ErrTooManyWaiting = errors.New("auth: too many password checks are waiting")

// ErrPasswordTooLong is bcrypt's; clients see its text, as those of etcd do.
var ErrPasswordTooLong = bcrypt.ErrPasswordTooLong

// maxPasswordBytes is bcrypt's bound.
const maxPasswordBytes = 72

// Bounds of what waits for a hash: some minutes of work for all, and for one user.
const (
	maxWaiting        = 10_000
	maxWaitingForUser = 1000
)

// NewPasswords returns a hasher with bcrypt's cost. Each step doubles the time of a hash, which is some 50 ms at 10.
func NewPasswords(cost int) (*Passwords, error) {
	if cost < bcrypt.MinCost {
		cost = bcrypt.DefaultCost // as bcrypt does
	}
	// Any salt and digest take as long to compare. Computing a real hash would dominate a server's start.
	nobody := fmt.Appendf(nil, "$2a$%02d$%053d", cost, 0)
	if cost > bcrypt.MaxCost {
		return nil, fmt.Errorf("auth: bcrypt cost %d: %w", cost, bcrypt.InvalidCostError(cost))
	}
	return &Passwords{cost: cost, nobody: nobody, turns: newTurns(max(runtime.GOMAXPROCS(0)/4, 1), maxWaiting, maxWaitingForUser)}, nil
}

// CheckLength says whether a password can be hashed: ErrPasswordTooLong.
func (p *Passwords) CheckLength(password string) error {
	if len(password) > maxPasswordBytes {
		return ErrPasswordTooLong
	}
	return nil
}

// Hash returns the hash of a new password of a user, in base64. ErrPasswordTooLong,
// ErrTooManyWaiting, the context's error.
func (p *Passwords) Hash(ctx context.Context, user, password string) (string, error) {
	if err := p.CheckLength(password); err != nil {
		return "", err
	}
	if err := p.turns.acquire(ctx, user); err != nil {
		return "", err
	}
	defer p.turns.release()
	h, err := bcrypt.GenerateFromPassword([]byte(password), p.cost)
	if err != nil {
		return "", err
	}
	return base64.StdEncoding.EncodeToString(h), nil
}

// Compare says whether a password is that of the user's hash. exists is false if there
// is no such user: that takes as long, and is never right. ErrTooManyWaiting, the
// context's error.
func (p *Passwords) Compare(ctx context.Context, user string, exists bool, hash []byte, password string) (bool, error) {
	if !exists {
		user, hash = "", p.nobody // one turn for all names that nobody has
	}
	if err := p.turns.acquire(ctx, user); err != nil {
		return false, err
	}
	defer p.turns.release()
	right := bcrypt.CompareHashAndPassword(hash, []byte(password)) == nil && exists
	if right {
		p.right.Add(1)
	} else {
		p.wrong.Add(1)
	}
	return right, nil
}

// Collect exports the metrics of the checks.
func (p *Passwords) Collect(out logging.Samples) {
	checked := func(right string, n uint64) {
		out.Counter("hawser_auth_passwords_checked_total", "Password checks, by whether the password was right.", float64(n), "right", right)
	}
	checked("true", p.right.Load())
	checked("false", p.wrong.Load())
	out.Counter("hawser_auth_passwords_refused_total", "Logins rejected because too many password checks were queued.", float64(p.turns.refused.Load()))
	out.Gauge("hawser_auth_passwords_waiting", "Logins and password changes queued for hashing.", float64(p.turns.waiting()))
}
