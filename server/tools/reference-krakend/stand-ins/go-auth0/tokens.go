package auth0

import (
	"errors"
	"net/http"
	"time"

	"github.com/go-jose/go-jose/v3"
	"github.com/go-jose/go-jose/v3/jwt"
)

var (
	// ErrTokenNotFound lets the next extractor look.
	ErrTokenNotFound = errors.New("the request has no token")
	// ErrNoJWTHeaders means a token that nobody signed.
	ErrNoJWTHeaders = errors.New("the token has no header")
)

// RequestTokenExtractor finds a request's token.
type RequestTokenExtractor interface {
	Extract(*http.Request) (*jwt.JSONWebToken, error)
}

// RequestTokenExtractorFunc is one that is a function.
type RequestTokenExtractorFunc func(*http.Request) (*jwt.JSONWebToken, error)

// Extract calls the function.
func (f RequestTokenExtractorFunc) Extract(r *http.Request) (*jwt.JSONWebToken, error) { return f(r) }

// FromMultiple asks one after the other, until one finds a token or a broken one.
func FromMultiple(all ...RequestTokenExtractor) RequestTokenExtractor {
	return RequestTokenExtractorFunc(func(r *http.Request) (*jwt.JSONWebToken, error) {
		for _, extractor := range all {
			if token, err := extractor.Extract(r); err != ErrTokenNotFound {
				return token, err
			}
		}
		return nil, ErrTokenNotFound
	})
}

// SecretProvider knows the key that a request's token must be signed with.
type SecretProvider interface {
	GetSecret(*http.Request) (any, error)
}

// Configuration is what a token must fulfil.
type Configuration struct {
	keys      SecretProvider
	expected  jwt.Expected
	algorithm jose.SignatureAlgorithm
}

// NewConfiguration makes one. All audiences must be in a token.
func NewConfiguration(keys SecretProvider, audience []string, issuer string, algorithm jose.SignatureAlgorithm) Configuration {
	return Configuration{keys, jwt.Expected{Issuer: issuer, Audience: audience}, algorithm}
}

// JWTValidator judges the tokens of requests.
type JWTValidator struct {
	Configuration
	extractor RequestTokenExtractor
	leeway    time.Duration
}

// NewValidatorWithLeeway makes one that forgives clocks at least a second.
func NewValidatorWithLeeway(c Configuration, extractor RequestTokenExtractor, leeway time.Duration) *JWTValidator {
	return &JWTValidator{c, extractor, max(leeway, time.Second)}
}

// ValidateRequest gives a request's token, or why it does not count.
func (v *JWTValidator) ValidateRequest(r *http.Request) (*jwt.JSONWebToken, error) {
	token, err := v.extractor.Extract(r)
	if err != nil {
		return nil, err
	}
	key, err := v.keys.GetSecret(r)
	if err != nil {
		return nil, err
	}
	if len(token.Headers) == 0 {
		return nil, ErrNoJWTHeaders
	}
	if used := token.Headers[0].Algorithm; used != string(v.algorithm) {
		return nil, errors.New("the token is signed with " + used)
	}
	var claims jwt.Claims
	if err := token.Claims(key, &claims); err != nil {
		return nil, err
	}
	return token, claims.ValidateWithLeeway(v.expected.WithTime(time.Now()), v.leeway)
}

// Claims reads a token's claims into each of the targets.
func (v *JWTValidator) Claims(r *http.Request, token *jwt.JSONWebToken, into ...any) error {
	key, err := v.keys.GetSecret(r)
	if err != nil {
		return err
	}
	return token.Claims(key, into...)
}
