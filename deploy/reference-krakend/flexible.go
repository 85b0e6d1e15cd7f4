package main

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"text/template"

	"github.com/Masterminds/sprig/v3"
)

// readConfiguration gives the file's text, or with FC_ENABLE what it renders
// to. It stands in for KrakenD's flexible configuration, after its
// documentation: Go templates with Sprig, `marshal` and `include`.
func readConfiguration(file string) ([]byte, error) {
	if os.Getenv("FC_ENABLE") == "" {
		return os.ReadFile(file)
	}
	settings, err := readSettings()
	if err != nil {
		return nil, err
	}
	functions := sprig.TxtFuncMap()
	functions["marshal"] = func(value any) (string, error) {
		text, err := json.Marshal(value)
		return string(text), err
	}
	functions["include"] = func(name string) (string, error) {
		text, err := os.ReadFile(filepath.Join(os.Getenv("FC_PARTIALS"), name))
		return string(text), err
	}
	files := append([]string{file}, listed("FC_TEMPLATES", "*.tmpl")...)
	parsed, err := template.New(filepath.Base(file)).Funcs(functions).ParseFiles(files...)
	if err != nil {
		return nil, err
	}
	var rendered bytes.Buffer
	if err := parsed.Execute(&rendered, settings); err != nil {
		return nil, err
	}
	if out := os.Getenv("FC_OUT"); out != "" {
		err = os.WriteFile(out, rendered.Bytes(), 0o600)
	}
	return rendered.Bytes(), err
}

// readSettings gives each JSON file of FC_SETTINGS under its name.
func readSettings() (map[string]any, error) {
	settings := map[string]any{}
	for _, file := range listed("FC_SETTINGS", "*.json") {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		var value any
		if err := json.Unmarshal(text, &value); err != nil {
			return nil, err
		}
		settings[strings.TrimSuffix(filepath.Base(file), ".json")] = value
	}
	return settings, nil
}

func listed(variable, pattern string) []string {
	dir := os.Getenv(variable)
	if dir == "" {
		return nil
	}
	files, _ := filepath.Glob(filepath.Join(dir, pattern))
	return files
}
