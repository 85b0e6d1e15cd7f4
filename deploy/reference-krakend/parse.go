package main

import (
	"encoding/json"
	"fmt"

	"github.com/go-viper/mapstructure/v2"
	"github.com/luraproject/lura/v2/config"
)

// parse reads a configuration file as KrakenD does. Lura's own parser is
// stricter: KrakenD takes "8080" for a number, one value for a list of one and
// names in any case, and refuses durations without a unit instead of reading
// them as zero.
//
// The short names of extra_config get their long form afterwards: without that
// step every extra_config is silently ignored.
func parse(file string) (config.ServiceConfig, error) {
	var cfg config.ServiceConfig
	text, err := readConfiguration(file)
	if err != nil {
		return cfg, fmt.Errorf("'%s': %w", file, err)
	}
	if err := decode(text, &cfg); err != nil {
		return cfg, fmt.Errorf("'%s': %w", file, err)
	}
	if err := cfg.Init(); err != nil {
		return cfg, config.CheckErr(err, file)
	}
	cfg.Normalize()
	return cfg, nil
}

func decode(text []byte, cfg *config.ServiceConfig) error {
	var tree map[string]any
	if err := json.Unmarshal(text, &tree); err != nil {
		return err
	}
	decoder, err := mapstructure.NewDecoder(&mapstructure.DecoderConfig{
		DecodeHook:       mapstructure.StringToTimeDurationHookFunc(),
		WeaklyTypedInput: true,
		Result:           cfg,
	})
	if err != nil {
		return err
	}
	return decoder.Decode(tree)
}
