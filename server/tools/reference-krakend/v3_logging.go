package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/luraproject/lura/v2/config"
	"github.com/luraproject/lura/v2/logging"
)

// prefixLogger rewrites the log prefixes of one endpoint or backend from the
// form of 2.13 to that of 3.0, which includes the methods.
type prefixLogger struct {
	next     logging.Logger
	prefixes *strings.Replacer
}

// endpointLogger returns the logger for the components of one endpoint.
func endpointLogger(logger logging.Logger, endpoint *config.EndpointConfig) logging.Logger {
	if !emulatesV3() {
		return logger
	}
	return prefixLogger{logger, strings.NewReplacer(
		fmt.Sprintf("[ENDPOINT: %s]", endpoint.Endpoint),
		fmt.Sprintf("[ENDPOINT: %s %s]", endpoint.Method, endpoint.Endpoint),
	)}
}

// backendLogger returns the logger for the components of one backend. In 2.13
// some components name the parent endpoint and some do not.
func backendLogger(logger logging.Logger, backend *config.Backend) logging.Logger {
	if !emulatesV3() {
		return logger
	}
	parent := backend.ParentEndpointMethod + " " + backend.ParentEndpoint
	prefix := fmt.Sprintf("[BACKEND: %s -> %s %s]", parent, backend.Method, backend.URLPattern)
	return prefixLogger{logger, strings.NewReplacer(
		fmt.Sprintf("[BACKEND: %s]", backend.URLPattern), prefix,
		fmt.Sprintf("[BACKEND: %s -> %s]", parent, backend.URLPattern), prefix,
	)}
}

func (l prefixLogger) rewrite(values []any) []any {
	if len(values) == 0 {
		return values
	}
	if text, ok := values[0].(string); ok {
		values = slices.Clone(values)
		values[0] = l.prefixes.Replace(text)
	}
	return values
}

func (l prefixLogger) Debug(v ...any)    { l.next.Debug(l.rewrite(v)...) }
func (l prefixLogger) Info(v ...any)     { l.next.Info(l.rewrite(v)...) }
func (l prefixLogger) Warning(v ...any)  { l.next.Warning(l.rewrite(v)...) }
func (l prefixLogger) Error(v ...any)    { l.next.Error(l.rewrite(v)...) }
func (l prefixLogger) Critical(v ...any) { l.next.Critical(l.rewrite(v)...) }
func (l prefixLogger) Fatal(v ...any)    { l.next.Fatal(l.rewrite(v)...) }
