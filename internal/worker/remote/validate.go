package remote

import (
	"context"
	"encoding/json"
	"net/http"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/worker/spec"
)

// Validation is the response to PUT /connector-plugins/CLASS/config/validate.
type Validation struct {
	Name       string   `json:"name"`
	ErrorCount int      `json:"error_count"`
	Groups     []string `json:"groups"`
	Configs    []struct {
		Definition json.RawMessage `json:"definition"`
		Value      *validatedValue `json:"value"` // nil if the plugin has not checked the property
	} `json:"configs"`
	Runtime string `json:"runtime"` // only Ottla has it
}

type validatedValue struct {
	Name        string   `json:"name"`
	Value       *string  `json:"value"`
	Recommended []string `json:"recommended_values"`
	Errors      []string `json:"errors"`
	Visible     bool     `json:"visible"`
}

// Validate has the Java cluster check a config, and removes secrets from the result. Java resolves references before it
// validates, so for "${file:/etc/secrets:token}" its response can contain the token itself. Validate puts the reference
// back, and removes the resolved value from all error messages.
func (s *Session) Validate(ctx context.Context, class string, config map[string]string) (Validation, error) {
	v := Validation{Runtime: connectstatus.Java}
	if _, err := s.Do(ctx, http.MethodPut, PluginPath(class, "/config/validate"), config, &v); err != nil {
		return v, s.RedactError(ctx, config, err)
	}

	// Collect all resolved values first, because the error of one property may quote the value of another.
	var resolved []string
	for _, c := range v.Configs {
		if c.Value == nil || c.Value.Value == nil || *c.Value.Value == spec.Hidden {
			continue
		}
		if sent := config[c.Value.Name]; hasReference(sent) && sent != *c.Value.Value {
			resolved = append(resolved, *c.Value.Value)
			c.Value.Value = &sent
		}
	}
	for _, c := range v.Configs {
		if c.Value == nil {
			continue
		}
		for i, message := range c.Value.Errors {
			c.Value.Errors[i] = s.Redact(ctx, config, message, resolved...)
		}
	}
	return v, nil
}

// Problems returns the errors of all properties.
func (v Validation) Problems() (problems []connect.Problem) {
	for _, c := range v.Configs {
		if c.Value == nil {
			continue
		}
		for _, message := range c.Value.Errors {
			problems = append(problems, connect.Problem{Property: c.Value.Name, Message: message})
		}
	}
	return problems
}
