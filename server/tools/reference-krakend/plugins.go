package main

import (
	"context"
	"errors"

	"github.com/luraproject/lura/v2/config"
	"github.com/luraproject/lura/v2/logging"
	modifier "github.com/luraproject/lura/v2/proxy/plugin"
	client "github.com/luraproject/lura/v2/transport/http/client/plugin"
	server "github.com/luraproject/lura/v2/transport/http/server/plugin"
)

// loadPlugins registers what the configured folder holds. As in KrakenD, one
// that does not load is told at debug level, once for each of the three kinds.
func loadPlugins(ctx context.Context, cfg config.ServiceConfig, logger logging.Logger) {
	if cfg.Plugin == nil {
		return
	}
	folder, pattern := cfg.Plugin.Folder, cfg.Plugin.Pattern
	logger.Debug("[SERVICE: Plugin Loader] Starting loading process")
	n, err := client.LoadWithLogger(folder, pattern, client.RegisterClient, logger)
	tellPlugins(logger, "[SERVICE: Executor Plugin]", n, err)
	n, err = server.LoadWithLogger(folder, pattern, server.RegisterHandler, logger)
	tellPlugins(logger, "[SERVICE: Handler Plugin]", n, err)
	n, err = modifier.LoadWithLoggerAndContext(ctx, folder, pattern, modifier.RegisterModifier, logger)
	tellPlugins(logger, "[SERVICE: Modifier Plugin]", n, err)
	logger.Debug("[SERVICE: Plugin Loader] Loading process completed")
}

func tellPlugins(logger logging.Logger, tag string, loaded int, err error) {
	var several interface{ Errs() []error }
	if errors.As(err, &several) {
		for _, err := range several.Errs() {
			logger.Debug(tag, err.Error())
		}
	} else if err != nil {
		logger.Debug(tag, err.Error())
	}
	if loaded > 0 {
		logger.Info(tag, "Total plugins loaded:", loaded)
	}
}
