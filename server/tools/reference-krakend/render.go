package main

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"text/template"
)

// renderRequest is one line of input to `krakend render-templates`.
type renderRequest struct {
	// Files holds the main file first, then the templates in parsing order.
	Files []struct {
		Name string `json:"name"`
		Text string `json:"text"`
	} `json:"files"`
	Settings map[string]any `json:"settings"`
	// ListFunctions requests the names of the functions instead of a rendering.
	ListFunctions bool `json:"list_functions"`
}

// renderResponse is one line of output.
type renderResponse struct {
	Text       string   `json:"text"`
	ParseError string   `json:"parse_error,omitempty"`
	Error      string   `json:"error,omitempty"`
	Functions  []string `json:"functions,omitempty"`
}

// renderCommand renders templates with Go's text/template and Sprig, for the
// differential test of server/config/template. A real KrakenD has no such command.
// `env` and `include` use the process's environment and FC_PARTIALS.
func renderCommand() int {
	input := json.NewDecoder(os.Stdin)
	output := json.NewEncoder(os.Stdout)
	functions := templateFunctions()
	for {
		var request renderRequest
		err := input.Decode(&request)
		if err == io.EOF {
			return exitOK
		}
		if err == nil {
			err = output.Encode(request.respond(functions))
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, "Error:", err)
			return exitBadInput
		}
	}
}

func (r renderRequest) respond(functions template.FuncMap) renderResponse {
	if r.ListFunctions {
		return renderResponse{Functions: slices.Sorted(maps.Keys(functions))}
	}
	if len(r.Files) == 0 {
		return renderResponse{ParseError: "the request has no files"}
	}
	set := template.New("").Funcs(functions)
	for _, file := range r.Files {
		if _, err := set.New(file.Name).Parse(file.Text); err != nil {
			return renderResponse{ParseError: err.Error()}
		}
	}
	var text strings.Builder
	if err := set.ExecuteTemplate(&text, r.Files[0].Name, r.Settings); err != nil {
		return renderResponse{Error: err.Error()}
	}
	return renderResponse{Text: text.String()}
}
