// Package secrets stands in for the clients of cloud vaults, which are larger
// than all the rest together. A configuration with a `secret_url` does not start.
package secrets

import (
	"context"
	"errors"
)

// Keeper would open secrets.
type Keeper struct{}

var errNone = errors.New("the reference KrakenD opens no vault")

// OpenKeeper always fails.
func OpenKeeper(context.Context, string) (*Keeper, error) { return nil, errNone }

// Decrypt always fails.
func (*Keeper) Decrypt(context.Context, []byte) ([]byte, error) { return nil, errNone }

// Encrypt always fails.
func (*Keeper) Encrypt(context.Context, []byte) ([]byte, error) { return nil, errNone }

// Close has nothing to close.
func (*Keeper) Close() error { return nil }
