package main

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	jose "github.com/krakend/krakend-jose/v2"
	"github.com/luraproject/lura/v2/config"
	"github.com/luraproject/lura/v2/logging"
)

// claimPathsNamespace carries an endpoint's claimPaths from the parser to the handler.
const claimPathsNamespace = "reference/claim-paths"

// claimPaths maps synthetic top-level claim names to 3.0 claim paths. The 2.13
// validator knows neither list indexes nor `*`, so it is configured with the
// synthetic names, and their values are added to each verified token's claims.
type claimPaths map[string]string

// add registers a path and returns its synthetic name, which has no dots.
func (paths claimPaths) add(path string) string {
	name := fmt.Sprintf("reference-claim-%d", len(paths))
	paths[name] = path
	return name
}

// resolveInto sets each synthetic claim whose path matches exactly one value.
func (paths claimPaths) resolveInto(claims map[string]any) {
	original := maps.Clone(claims)
	for name, path := range paths {
		delete(claims, name)
		if values := matchPath(original, strings.Split(path, ".")); len(values) == 1 {
			claims[name] = values[0]
		}
	}
}

// translateClaimPaths replaces the paths in an endpoint's auth/validator by synthetic names.
func translateClaimPaths(endpoint *config.EndpointConfig) {
	validator, ok := endpoint.ExtraConfig["auth/validator"].(map[string]any)
	if !ok {
		return
	}
	paths := claimPaths{}
	roles, _ := validator["roles_key"].(string)
	if validator["roles_key_is_nested"] == true && strings.Contains(roles, ".") && !strings.HasPrefix(roles, "http") {
		validator["roles_key"] = paths.add(roles)
	}
	if scopes, _ := validator["scopes_key"].(string); scopes != "" {
		validator["scopes_key"] = paths.add(scopes)
	}
	propagated, _ := validator["propagate_claims"].([]any)
	for _, entry := range propagated {
		if pair, _ := entry.([]any); len(pair) == 2 {
			if path, ok := pair[0].(string); ok {
				pair[0] = paths.add(path)
			}
		}
	}
	endpoint.ExtraConfig[claimPathsNamespace] = paths
}

// withClaimPaths resolves paths in the rejecter, the only hook that receives
// the claims between signature verification and the checks of roles and scopes.
func withClaimPaths(next jose.RejecterFactory) jose.RejecterFactory {
	return jose.RejecterFactoryFunc(func(logger logging.Logger, endpoint *config.EndpointConfig) jose.Rejecter {
		rejecter := next.New(logger, endpoint)
		paths, _ := endpoint.ExtraConfig[claimPathsNamespace].(claimPaths)
		return jose.RejecterFunc(func(claims map[string]any) bool {
			paths.resolveInto(claims)
			return rejecter.Reject(claims)
		})
	})
}

// matchPath returns every value that the path's segments select.
func matchPath(value any, segments []string) []any {
	if len(segments) == 0 {
		return []any{value}
	}
	var matches []any
	for _, child := range selectChildren(value, segments[0]) {
		matches = append(matches, matchPath(child, segments[1:])...)
	}
	return matches
}

func selectChildren(value any, segment string) []any {
	switch container := value.(type) {
	case map[string]any:
		if segment == "*" {
			return slices.Collect(maps.Values(container))
		}
		if child, ok := container[segment]; ok {
			return []any{child}
		}
	case []any:
		if segment == "*" {
			return container
		}
		if i, err := strconv.Atoi(segment); err == nil && i >= 0 && i < len(container) {
			return container[i : i+1]
		}
	}
	return nil
}
