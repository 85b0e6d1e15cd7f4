// Package auth0 stands in for the module of this name, which the Go proxy does
// not serve: as much of it as KrakenD's token validator calls.
package auth0

import (
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"sync"

	"github.com/go-jose/go-jose/v3"
)

// MaxCacheSizeNoCheck stands for a cache without a limit.
const MaxCacheSizeNoCheck = -1

// KeyCacher remembers keys by their id.
type KeyCacher interface {
	Get(id string) (*jose.JSONWebKey, error)
	Add(id string, all []jose.JSONWebKey) (*jose.JSONWebKey, error)
}

// JWKClientOptions say where keys come from.
type JWKClientOptions struct {
	URI    string
	Client *http.Client
}

// JWKClient fetches a set of keys whenever its cache lacks one.
type JWKClient struct {
	options JWKClientOptions
	cache   KeyCacher
	one     sync.Mutex
}

// NewJWKClientWithCache makes one; the extractor is the caller's own business.
func NewJWKClientWithCache(options JWKClientOptions, _ RequestTokenExtractor, cache KeyCacher) *JWKClient {
	return &JWKClient{options: options, cache: cache}
}

// GetKey gives the key of this id.
func (c *JWKClient) GetKey(id string) (jose.JSONWebKey, error) {
	c.one.Lock()
	defer c.one.Unlock()
	key, err := c.cache.Get(id)
	if err != nil {
		var all []jose.JSONWebKey
		if all, err = c.fetch(); err == nil {
			key, err = c.cache.Add(id, all)
		}
	}
	if err != nil || key == nil {
		return jose.JSONWebKey{}, errors.Join(errors.New("no key "+id), err)
	}
	return *key, nil
}

// fetch takes a set only from a server that calls it JSON, whatever its status.
func (c *JWKClient) fetch() ([]jose.JSONWebKey, error) {
	answer, err := c.options.Client.Get(c.options.URI)
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	kind := answer.Header.Get("Content-Type")
	if !strings.HasPrefix(kind, "application/json") && !strings.HasPrefix(kind, "application/jwk-set+json") {
		return nil, errors.New("the keys are no JSON but " + kind)
	}
	var set jose.JSONWebKeySet
	if err := json.NewDecoder(answer.Body).Decode(&set); err != nil {
		return nil, err
	}
	if len(set.Keys) == 0 {
		return nil, errors.New("the set of keys is empty")
	}
	return set.Keys, nil
}
