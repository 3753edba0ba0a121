package quorate

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
)

const maxOwners = 50_000

// tokens holds the access token. A lease or an idempotency key belongs to the token that first used it, its owner.
// After a rotation, a request for one of them carries both tokens: the current one gives the rights, and the owner
// proves that the request comes from the same client.
type tokens struct {
	read    func() (string, error)
	current atomic.Pointer[string]
	mutex   sync.Mutex
	// When recent is full it replaces older, which forgets the names that were used longest ago.
	recent, older map[string]string
}

func newTokens(config Config) (*tokens, error) {
	t := &tokens{read: config.TokenFunc, recent: map[string]string{}}
	t.current.Store(new(""))
	var err error
	if t.read != nil {
		err = t.load(t.read())
	} else if config.Token != "" {
		err = t.load(config.Token, nil)
	}
	if err != nil {
		return nil, fmt.Errorf("quorate: token: %w", err)
	}
	return t, nil
}

func (t *tokens) load(token string, err error) error {
	if token = strings.TrimSpace(token); err == nil && !isWord(token) {
		err = errors.New("expected one word of visible ASCII characters")
	}
	if err == nil {
		t.current.Store(&token)
	}
	return err
}

func isWord(text string) bool {
	return text != "" && !strings.ContainsFunc(text, func(r rune) bool { return r < '!' || r > '~' })
}

// replace reports whether there is another token than the rejected one.
func (t *tokens) replace(rejected string) bool {
	if t.read != nil && *t.current.Load() == rejected {
		// The token's file can be missing or empty while it is being replaced.
		_ = t.load(t.read())
	}
	return *t.current.Load() != rejected
}

// ownerOf returns the owner of a lease or an idempotency key, or "" if none is known.
func (t *tokens) ownerOf(name string) string {
	if t.read == nil || name == "" {
		return ""
	}
	t.mutex.Lock()
	defer t.mutex.Unlock()
	if owner, ok := t.recent[name]; ok {
		return owner
	}
	return t.older[name]
}

func (t *tokens) remember(name, owner string) {
	if t.read == nil || name == "" {
		return
	}
	t.mutex.Lock()
	defer t.mutex.Unlock()
	if t.recent[name] = owner; len(t.recent) > maxOwners {
		t.recent, t.older = map[string]string{}, t.recent
	}
}
