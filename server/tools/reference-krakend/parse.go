package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/knadh/koanf/parsers/json"
	"github.com/knadh/koanf/parsers/toml"
	"github.com/knadh/koanf/parsers/yaml"
	"github.com/knadh/koanf/providers/env"
	fileprovider "github.com/knadh/koanf/providers/file"
	"github.com/knadh/koanf/v2"
	"github.com/luraproject/lura/v2/config"
)

const (
	overridePrefix = "KRAKEND_"
	keyDelimiter   = "."
)

// parse loads a configuration, rendering it first if FC_ENABLE is not empty.
func parse(file string) (config.ServiceConfig, error) {
	if os.Getenv("FC_ENABLE") != "" {
		return parseTemplate(file)
	}
	return parseFile(file)
}

// parseFile reads a file with koanf, as KrakenD does. Lura's own parser is
// stricter: KrakenD takes "8080" for a number, one value for a list of one and
// names in any case, and refuses durations without a unit instead of reading
// them as zero.
//
// The short names of extra_config get their long form afterwards: without that
// step every extra_config is silently ignored.
func parseFile(file string) (config.ServiceConfig, error) {
	var cfg config.ServiceConfig
	if err := decode(file, &cfg); err != nil {
		return cfg, fmt.Errorf("'%s': %w", file, err)
	}
	if err := cfg.Init(); err != nil {
		return cfg, config.CheckErr(err, file)
	}
	cfg.Normalize()
	return cfg, nil
}

// decode fills cfg from the file and from the KRAKEND_* variables, which win.
func decode(file string, cfg *config.ServiceConfig) error {
	document := koanf.New(keyDelimiter)
	if err := document.Load(fileprovider.Provider(file), parserFor(file)); err != nil {
		return err
	}
	if err := document.Load(env.Provider(overridePrefix, keyDelimiter, overriddenKey), nil); err != nil {
		return err
	}
	if err := document.UnmarshalWithConf("", cfg, koanf.UnmarshalConf{Tag: "mapstructure"}); err != nil {
		return err
	}
	for _, namespaces := range extraConfigs(cfg) {
		stringifyKeys(map[string]any(namespaces))
	}
	return nil
}

func parserFor(file string) koanf.Parser {
	switch filepath.Ext(file) {
	case ".yaml", ".yml":
		return yaml.Parser()
	case ".toml":
		return toml.Parser()
	}
	return json.Parser()
}

func overriddenKey(variable string) string {
	return strings.ToLower(variable[len(overridePrefix):])
}

// extraConfigs returns the extra_config of the service, its endpoints and their backends.
func extraConfigs(cfg *config.ServiceConfig) []config.ExtraConfig {
	all := []config.ExtraConfig{cfg.ExtraConfig}
	for _, endpoint := range cfg.Endpoints {
		all = append(all, endpoint.ExtraConfig)
		for _, backend := range endpoint.Backend {
			all = append(all, backend.ExtraConfig)
		}
	}
	return all
}

// stringifyKeys converts YAML mappings with non-string keys, at any depth,
// because components expect map[string]any. It changes containers in place.
func stringifyKeys(value any) any {
	switch container := value.(type) {
	case map[any]any:
		converted := make(map[string]any, len(container))
		for key, item := range container {
			converted[fmt.Sprint(key)] = item
		}
		return stringifyKeys(converted)
	case map[string]any:
		for key, item := range container {
			container[key] = stringifyKeys(item)
		}
	case []any:
		for i, item := range container {
			container[i] = stringifyKeys(item)
		}
	}
	return value
}
