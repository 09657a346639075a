package restclient

import (
	"context"
	"encoding/json"
	"net/http"

	"ottla.dev/ottla/internal/text/errcode"
)

func pluginPath(class, resource string) string {
	return "/connector-plugins/" + segment(class) + resource
}

// Plugin is a connector class that a worker offers.
type Plugin struct {
	Class, Type, Runtime string
	Title, Description   string // only Ottla's worker reports these
}

// Plugins lists the connector classes.
func (c Connect) Plugins(ctx context.Context) ([]Plugin, error) {
	return get[[]Plugin](ctx, c.Call, "/connector-plugins?describe=true")
}

// Definition defines a property of a plugin.
type Definition struct {
	Name, Type, Importance, Group string
	Required                      bool
	Default                       string `json:"default_value"`
	Doc                           string `json:"documentation"`
}

// Definitions returns the properties of a plugin.
func (c Connect) Definitions(ctx context.Context, class string) ([]Definition, error) {
	return get[[]Definition](ctx, c.Call, pluginPath(class, "/config"))
}

// Property is the definition of a property, and the result of validating it.
type Property struct {
	Definition Definition
	Value      struct {
		Name             string
		Recommended      []string `json:"recommended_values"`
		Errors, Warnings []string
		Codes            []errcode.Code // of Errors; only Ottla's worker reports them
	}
}

// Code returns the code of the error with an index in Value.Errors, or "".
func (p Property) Code(i int) errcode.Code {
	if i < len(p.Value.Codes) {
		return p.Value.Codes[i]
	}
	return ""
}

// CapturedTable is a table that a config of change capture selects. The schemas have the form of JsonConverter.
type CapturedTable struct {
	Name        string          `json:"name"`
	Topic       string          `json:"topic"`
	Key         json.RawMessage `json:"key,omitempty"`
	Row         json.RawMessage `json:"row,omitempty"`
	Empty       bool            `json:"empty"`
	KeepHistory string          `json:"keep_history,omitempty"`
	Database    string          `json:"database,omitempty"`
	Schema      string          `json:"schema,omitempty"`
	Table       string          `json:"table,omitempty"`
	Rows        int64           `json:"rows,omitempty"`    // an estimate
	Skipped     string          `json:"skipped,omitempty"` // why the table is not captured, with the remedy
	Unqualified string          `json:"unqualified,omitempty"`
	Comparisons []Comparison    `json:"comparisons,omitempty"`
}

// Validation is a worker's verdict on a config.
type Validation struct {
	Configs []Property
	Tables  []CapturedTable
}

// Validate has the plugin that a config names check it. With tables, an Ottla worker also reports what it captures.
func (c Connect) Validate(ctx context.Context, config map[string]string, tables bool) (Validation, error) {
	path := pluginPath(config["connector.class"], "/config/validate") + query(map[string]bool{"tables": tables})
	return fetch[Validation](ctx, c.Call, http.MethodPut, path, config)
}
