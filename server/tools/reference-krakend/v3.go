package main

import (
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/luraproject/lura/v2/config"
	"github.com/luraproject/lura/v2/core"
	"github.com/luraproject/lura/v2/transport/http/server"
)

const (
	// versionVariable selects the 3.0 mode when its value starts with "3.".
	versionVariable = "REFERENCE_KRAKEND_VERSION"
	v3SyntaxVersion = 4
)

// emulatesV3 reports whether this process imitates KrakenD 3. The engine is
// always that of 2.13: the mode translates the configuration for it.
func emulatesV3() bool {
	return strings.HasPrefix(os.Getenv(versionVariable), "3.")
}

// applyEmulatedVersion replaces the linked version, and the header values that
// Lura derived from it during package initialization.
func applyEmulatedVersion() {
	if !emulatesV3() {
		return
	}
	core.KrakendVersion = os.Getenv(versionVariable)
	core.KrakendHeaderValue = "Version " + core.KrakendVersion
	core.KrakendUserAgent = "KrakenD Version " + core.KrakendVersion
	server.UserAgentHeaderValue = []string{core.KrakendUserAgent}
}

// translateV3 rewrites a version 4 configuration so that the 2.13 engine
// behaves as 3.0 would. It must run before short namespace names are expanded.
func translateV3(cfg *config.ServiceConfig) error {
	if cfg.Version != v3SyntaxVersion {
		return &config.UnsupportedVersionError{Have: cfg.Version, Want: v3SyntaxVersion}
	}
	cfg.Version = config.ConfigVersion
	cfg.Plugin = nil
	for _, namespaces := range extraConfigs(cfg) {
		maps.DeleteFunc(namespaces, func(name string, _ any) bool { return ignoredByV3(name) })
	}
	for _, endpoint := range cfg.Endpoints {
		translateStrategy(endpoint)
		translateClaimPaths(endpoint)
	}
	return nil
}

func ignoredByV3(namespace string) bool {
	isLongName := slices.Contains(slices.Collect(maps.Values(config.ExtraConfigAlias)), namespace)
	return isLongName || strings.HasPrefix(namespace, "plugin/") || namespace == "telemetry/opencensus"
}

// translateStrategy lets `strategy` override `sequential`. Every value other
// than "sequential" means parallel, whatever its type.
func translateStrategy(endpoint *config.EndpointConfig) {
	options, _ := endpoint.ExtraConfig["proxy"].(map[string]any)
	if strategy, ok := options["strategy"]; ok {
		options["sequential"] = strategy == "sequential"
	}
}
