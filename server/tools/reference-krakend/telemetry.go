package main

import (
	"context"
	"errors"

	opencensus "github.com/krakend/krakend-opencensus/v2"
	_ "github.com/krakend/krakend-opencensus/v2/exporter/prometheus"
	kotel "github.com/krakend/krakend-otel"
	"github.com/luraproject/lura/v2/config"
	"github.com/luraproject/lura/v2/logging"
)

// openTelemetry starts the exporters that the configuration names. What it
// returns ends them.
func openTelemetry(ctx context.Context, cfg config.ServiceConfig, logger logging.Logger) func() {
	if err := opencensus.Register(ctx, cfg, opencensus.DefaultViews...); err != nil && !errors.Is(err, opencensus.ErrNoConfig) {
		logger.Warning("[SERVICE: OpenCensus]", err.Error())
	}
	end, err := kotel.Register(ctx, logger, cfg)
	if err != nil {
		logger.Error("[SERVICE: OpenTelemetry]", err.Error())
	}
	return end
}
