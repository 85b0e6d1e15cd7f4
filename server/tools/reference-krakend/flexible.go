package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strings"
	"text/template"

	"github.com/Masterminds/sprig/v3"
	"github.com/luraproject/lura/v2/config"
)

// renderedFileMode keeps secrets from the environment private to the user.
const renderedFileMode = 0o600

// templateFunctions returns Sprig's functions plus `marshal` and `include`.
// As in KrakenD, those two yield empty text instead of an error.
func templateFunctions() template.FuncMap {
	functions := sprig.TxtFuncMap()
	functions["marshal"] = func(value any) string {
		text, _ := json.Marshal(value)
		return string(text)
	}
	// The argument is untyped so that a name that is not a string fails when
	// the function is called, as it does in KrakenD.
	functions["include"] = func(name any) string {
		text, _ := os.ReadFile(filepath.Join(os.Getenv("FC_PARTIALS"), name.(string)))
		return string(text)
	}
	return functions
}

// parseTemplate stands in for KrakenD's flexible configuration. Bad settings
// and unreadable directories are fatal. A template error is only logged, and
// the file is then parsed unrendered.
func parseTemplate(file string) (config.ServiceConfig, error) {
	settings, err := readSettings()
	if err != nil {
		return config.ServiceConfig{}, inputError(err)
	}
	templates, err := listFiles("FC_TEMPLATES", ".tmpl")
	if err != nil {
		return config.ServiceConfig{}, inputError(err)
	}
	// KrakenD needs a writable temporary directory even when FC_OUT is set.
	temporary, err := os.CreateTemp("", "KrakenD_parsed_config_template_*.json")
	if err != nil {
		return config.ServiceConfig{}, err
	}
	defer os.Remove(temporary.Name())
	defer temporary.Close()

	rendered, err := executeTemplate(file, templates, settings)
	if err != nil {
		log.Println(err)
		return parseFile(file)
	}
	output := os.Getenv("FC_OUT")
	if output == "" {
		output = temporary.Name()
	}
	if err := writeRendered(output, rendered); err != nil {
		return config.ServiceConfig{}, err
	}
	return parseFile(output)
}

func inputError(cause error) error {
	return fmt.Errorf("loading flexible-config settings:\n\t- %w", cause)
}

// executeTemplate parses the main file first, so that a later definition of
// the same name replaces an earlier one. Errors start as KrakenD's log lines do.
func executeTemplate(file string, templates []string, settings map[string]any) ([]byte, error) {
	set, err := template.New("config").Funcs(templateFunctions()).ParseFiles(file)
	if err != nil {
		return nil, fmt.Errorf("Unable to parse configuration file: %w", err)
	}
	for _, name := range templates {
		if _, err := set.ParseFiles(name); err != nil {
			return nil, fmt.Errorf("Error parsing sub-templates: %w", err)
		}
	}
	var rendered bytes.Buffer
	if err := set.ExecuteTemplate(&rendered, filepath.Base(file), settings); err != nil {
		return nil, fmt.Errorf("Found error while executing template: %w", err)
	}
	return rendered.Bytes(), nil
}

// writeRendered also restricts the mode of a file that already exists.
func writeRendered(file string, text []byte) error {
	if err := os.WriteFile(file, text, renderedFileMode); err != nil {
		return err
	}
	if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() {
		return err
	}
	return os.Chmod(file, renderedFileMode)
}

// readSettings returns the object in each JSON file of FC_SETTINGS under the
// file's name without its extension.
func readSettings() (map[string]any, error) {
	files, err := listFiles("FC_SETTINGS", ".json")
	if err != nil {
		return nil, err
	}
	settings := map[string]any{}
	for _, file := range files {
		name := filepath.Base(file)
		var object map[string]any
		text, err := os.ReadFile(file)
		if err == nil {
			err = json.Unmarshal(text, &object)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		settings[strings.TrimSuffix(name, ".json")] = object
	}
	return settings, nil
}

// listFiles returns the sorted paths with this suffix directly inside the
// directory that the environment variable names, or none if it is unset.
func listFiles(variable, suffix string) ([]string, error) {
	dir := os.Getenv(variable)
	if dir == "" {
		return nil, nil
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", dir, err)
	}
	var files []string
	for _, entry := range entries {
		if strings.HasSuffix(entry.Name(), suffix) {
			files = append(files, filepath.Join(dir, entry.Name()))
		}
	}
	return files, nil
}
