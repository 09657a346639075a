package apply

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"ottla.dev/ottla/internal/client/apply/manifest"
	"ottla.dev/ottla/internal/client/apply/plan"
)

// certainReference matches text that can only be meant for a config provider, by the provider's name or by a path with
// a key. Plugins have placeholders of a similar form, such as ${date:now:yyyy/MM}.
var certainReference = pattern(`(?i)\$\{(([\w.-]*(secret|configmap|vault)[\w.-]*|env):|` +
	`(file|dir|directory):[^:}]+:|[\w.-]+:[^:}]*/[^:}]*:)[^}]*\}`)

// checkReferences adds a problem for each reference that the worker would hand to a connector as it is.
func (r *Run) checkReferences(ctx context.Context) {
	// The class decides whether Ottla's worker or its Java cluster resolves a reference.
	type use struct{ class, reference string }
	literal := map[use]bool{}
	for _, name := range names(r.want.Connectors) {
		config := r.want.Connectors[name].Config
		key := manifest.Key{Kind: manifest.Connectors, Name: name}
		for _, property := range names(config) {
			for _, reference := range certainReference().FindAllString(config[property].Text, -1) {
				u := use{config[manifest.ClassKey].Text, reference}
				if _, tried := literal[u]; !tried {
					literal[u] = r.staysLiteral(ctx, key, reference)
				}
				if !literal[u] {
					continue
				}
				provider, _, _ := strings.Cut(reference, ":")
				r.Problems = append(r.Problems, plan.Problem{
					Key: key,
					At:  manifest.Position{File: r.want.Positions[key].File, Line: config[property].Line},
					Err: fmt.Errorf("%s: the worker does not resolve %s:…}; use one of its config.providers, "+
						"or give the value as {file: PATH} or {env: NAME}", property, provider),
				})
			}
		}
	}
}

// staysLiteral reports whether the worker leaves a reference unresolved. No request lists a worker's providers, so it
// has the reference validated as a number: the objection quotes the value that the connector would get.
func (r *Run) staysLiteral(ctx context.Context, connector manifest.Key, reference string) bool {
	const numeric = "tasks.max"
	config := connectorProperties(connector.Name, r.want.Connectors[connector.Name])
	config[numeric] = reference
	err := r.cluster.checkConnector(ctx, config)
	var objections connectorConfigError
	if err != nil && !errors.As(err, &objections) {
		// The error is left out, because it may quote the resolved secret.
		r.addNote(connector, "a reference to a config provider was not checked, because the worker did not validate it")
	}
	return strings.Contains(strings.Join(objections[numeric], "\n"), reference)
}
