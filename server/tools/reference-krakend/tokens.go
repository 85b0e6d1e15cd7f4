package main

import (
	"context"
	"errors"

	revoker "github.com/krakend/bloomfilter/v2/krakend"
	jose "github.com/krakend/krakend-jose/v2"
	"github.com/luraproject/lura/v2/config"
	"github.com/luraproject/lura/v2/logging"
)

// openRevoker starts the filter of revoked tokens with its RPC port, and the
// cache of keys that endpoints share. What it returns judges tokens by the filter.
func openRevoker(ctx context.Context, cfg config.ServiceConfig, logger logging.Logger) jose.RejecterFactory {
	if err := jose.SetGlobalCacher(logger, cfg.ExtraConfig); err != nil && !errors.Is(err, jose.ErrNoValidatorCfg) {
		logger.Error("[SERVICE: JOSE]", err.Error())
	}
	nobody := func(string, int) {}
	revoked, err := revoker.Register(ctx, "krakend", cfg, logger, nobody)
	if err != nil && !errors.Is(err, revoker.ErrNoConfig) {
		logger.Warning("[SERVICE: Bloomfilter]", err.Error())
	}
	return jose.RejecterFactoryFunc(func(logging.Logger, *config.EndpointConfig) jose.Rejecter {
		return jose.RejecterFunc(revoked.RejectToken)
	})
}
