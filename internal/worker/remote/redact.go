package remote

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/worker/spec"
)

// An error or a stack trace from a Java worker can quote a secret, as in "Invalid value hunter2 for configuration
// db.password". Ottla passes such texts on in statuses and responses, so this file removes the secrets first. The
// plugins are not built in, so it asks the Java cluster which of their properties are passwords. If that cluster does
// not respond, the whole text is withheld.

// withheld replaces a text in which the secrets cannot be identified.
const withheld = "the message is withheld, because the Java cluster did not report which properties are secret"

// Redact removes the secrets of a config, and the further secrets in known, from a message of the Java cluster.
func (s *Session) Redact(ctx context.Context, config map[string]string, text string, known ...string) string {
	if text == "" {
		return ""
	}
	var def connect.ConfigDef
	for _, class := range spec.Classes(config) {
		own, err := s.definition(ctx, class.Name)
		if err != nil {
			return withheld
		}
		for _, p := range own {
			def = append(def, connect.Property{Name: class.Prefix + p.Name, Type: p.Type})
		}
	}

	// The Java cluster resolves references such as ${file:...} itself, so their values are unknown here. They can be
	// hidden only where the wording reveals them: as the invalid value of such a property or, below, as the password in
	// a URL.
	for name, value := range config {
		if hasReference(value) {
			invalid := regexp.MustCompile(`(?s)(Invalid value ).*?( for configuration ` + regexp.QuoteMeta(name) + `)`)
			text = invalid.ReplaceAllString(text, "${1}"+spec.Hidden+"${2}")
		}
	}
	secrets := slices.Concat(
		known,
		spec.Secrets(def, config),
		spec.Secrets(nil, map[string]string{"text": text}),
		[]string{s.cluster.cfg.Password},
	)
	return spec.Redactor(secrets)(text)
}

// RedactError is Redact for a Rejection. Other errors hold no secrets.
func (s *Session) RedactError(ctx context.Context, config map[string]string, err error) error {
	var rejection Rejection
	if !errors.As(err, &rejection) {
		return err
	}
	rejection.Message = s.Redact(ctx, config, rejection.Message)
	return rejection
}

func hasReference(value string) bool {
	_, rest, _ := strings.Cut(value, "${")
	inner, _, closed := strings.Cut(rest, "}")
	return closed && strings.Contains(inner, ":")
}

// definition returns the names and types of a plugin's properties. It is empty if the cluster lacks the
// plugin or cannot describe it.
func (s *Session) definition(ctx context.Context, class string) (connect.ConfigDef, error) {
	if def, known := s.definitions[class]; known {
		return def, nil
	}
	var properties []struct {
		Name string
		Type connect.PropertyType
	}
	if err := s.Get(ctx, PluginPath(class, "/config"), &properties); errors.As(err, new(Unavailable)) {
		return nil, err
	}
	var def connect.ConfigDef
	for _, p := range properties {
		def = append(def, connect.Property{Name: p.Name, Type: p.Type})
	}
	if s.definitions == nil {
		s.definitions = map[string]connect.ConfigDef{}
	}
	s.definitions[class] = def
	return def, nil
}
