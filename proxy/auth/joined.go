package auth

import "strings"

// A login at a follower is also one at its source, and the client gets both clusters' tokens as one.

// tokenSeparator occurs in no token of etcd or Hawser.
const tokenSeparator = "~"

// JoinTokens returns a token that holds one of this cluster and one of its source.
func JoinTokens(local, source string) string { return local + tokenSeparator + source }

// LocalToken returns the part of a token that this cluster issued.
func LocalToken(token string) string {
	local, _, _ := strings.Cut(token, tokenSeparator)
	return local
}

// SourceToken returns the part of a token that the source issued, or all of a token that was not joined.
func SourceToken(token string) string {
	if _, source, joined := strings.Cut(token, tokenSeparator); joined {
		return source
	}
	return token
}
